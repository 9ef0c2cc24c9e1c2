#include "tests/sim/key_state.h"

#include <algorithm>
#include <iterator>
#include <map>

#include "absl/algorithm/container.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "services/kv/core/value/map_value.h"

namespace lamppost::sim {
namespace {

bool HasLowerNumber(const Edit* a, const Edit* b) {
  return a->number < b->number;
}

bool IsAmong(const std::vector<const Edit*>& edits, const Edit* edit) {
  return std::binary_search(edits.begin(), edits.end(), edit, HasLowerNumber);
}

// Returns 0 unless the value is an integer.
int64_t NumberOf(const std::optional<kv::Value>& value) {
  int64_t number = 0;
  return value && !kv::HasFields(value->kind) && absl::SimpleAtoi(value->bytes, &number) ? number : 0;
}

}  // namespace

KeyState::Ptr KeyState::Initial() {
  return std::make_shared<KeyState>();
}

KeyState::Ptr KeyState::After(Edit* edit) const {
  auto after = std::make_shared<KeyState>();
  if (edit->IsBase()) {
    after->base_ = edit;
  } else {
    *after = *this;
    after->is_removed_ = false;
    if (!value_) after->expiries_.clear();  // Those of an emptied map.
  }
  if (edit->kind == Edit::Kind::kIncrement) edit->first_increment = FirstIncrementOf(edit);
  if (!edit->fields.empty()) after->ChangeFields(edit);
  after->edits_.push_back(edit);
  if (edit->sets_expiry) after->expiries_ = {edit};
  after->value_ = after->ComputeValue();
  return after;
}

const Edit* KeyState::FirstIncrementOf(const Edit* increment) const {
  for (const Edit* edit : edits_) {
    if (Counts(edit) && edit->timestamp.origin == increment->timestamp.origin) return edit->first_increment;
  }
  return increment;
}

// Also removes the counter and the members that the fields hide.
void KeyState::ChangeFields(Edit* edit) {
  for (const Edit* earlier : edits_) {
    if (earlier->kind == Edit::Kind::kIncrement) removed_sums_.insert(earlier->first_increment);
  }
  if (!edit->is_set) std::erase_if(fields_, [](const FieldEdit* field) { return field->edit->is_set; });
  for (FieldEdit& field : edit->fields) {
    field.edit = edit;
    ChangeField(&field);
  }
}

// An increment leaves the edits that its node shows, but takes over the sum of its origin.
void KeyState::ChangeField(FieldEdit* edit) {
  if (edit->delta) {
    edit->sum = *edit->delta;
    edit->counts_from = HighestValue(edit->field);
  }
  FieldEdits left;
  for (const FieldEdit* old : fields_) {
    const bool is_added_to = old->field == edit->field && edit->delta && Shows(old);
    if (is_added_to && old->delta && old->edit->timestamp.origin == edit->edit->timestamp.origin) {
      edit->sum += old->sum;
    } else if (is_added_to || old->field != edit->field) {
      left.push_back(old);
    }
  }
  if (!edit->IsDeletion()) left.push_back(edit);
  fields_ = std::move(left);
}

KeyState::Ptr KeyState::NextGeneration() const {
  auto next = std::make_shared<KeyState>();
  next->base_ = base_;
  next->generation_ = generation_ + 1;
  return next;
}

KeyState::Ptr KeyState::Removed() const {
  auto removed = std::make_shared<KeyState>(*this);
  removed->is_removed_ = true;
  return removed;
}

// The tombstone of an expired map cannot give its fields to a concurrent write that lacks some of their
// changes. Only an old disk or a new member makes such a write.
bool KeyState::DeletesFieldsOf(const KeyState& other) const {
  const auto is_concurrent = [&](const Edit* edit) { return !Contains(edit); };
  const auto is_lacking = [&](const Edit* edit) { return !edit->fields.empty() && !other.Contains(edit); };
  return is_removed_ && !other.is_removed_ && absl::c_any_of(edits_, is_lacking) &&
         absl::c_any_of(other.edits_, is_concurrent);
}

KeyState::FieldEdits KeyState::FieldsLeftBy(const KeyState& other) const {
  FieldEdits left;
  if (fields_.empty() || DeletesFieldsOf(other)) return left;
  const bool other_has_none = other.DeletesFieldsOf(*this);
  for (const FieldEdit* field : fields_) {
    if (!other.Contains(field->edit) || (!other_has_none && absl::c_linear_search(other.fields_, field)))
      left.push_back(field);
  }
  return left;
}

KeyState::Ptr KeyState::Join(const Ptr& a, const Ptr& b) {
  if (a == b || b->IsBelow(*a)) return a;
  if (a->IsBelow(*b)) return b;
  auto joined = std::make_shared<KeyState>();
  joined->base_ = a->base_;
  joined->generation_ = a->generation_;
  std::set_union(a->edits_.begin(), a->edits_.end(), b->edits_.begin(), b->edits_.end(),
                 std::back_inserter(joined->edits_), HasLowerNumber);
  joined->fields_ = a->FieldsLeftBy(*b);
  for (const FieldEdit* field : b->FieldsLeftBy(*a)) {
    if (!a->Contains(field->edit)) joined->fields_.push_back(field);
  }
  for (const Ptr& side : {a, b}) {
    if (joined->edits_.size() == side->edits_.size() && joined->fields_.size() == side->fields_.size())
      return side;
  }
  joined->removed_sums_ = a->removed_sums_;
  joined->removed_sums_.insert(b->removed_sums_.begin(), b->removed_sums_.end());
  for (const Edit* change : a->expiries_) {
    if (!b->Contains(change) || IsAmong(b->expiries_, change)) joined->expiries_.push_back(change);
  }
  for (const Edit* change : b->expiries_) {
    if (!a->Contains(change)) joined->expiries_.push_back(change);
  }
  std::sort(joined->expiries_.begin(), joined->expiries_.end(), HasLowerNumber);
  joined->value_ = joined->ComputeValue();
  return joined;
}

bool KeyState::IsBelow(const KeyState& other) const {
  if (base_ == other.base_) return generation_ < other.generation_;
  return base_ == nullptr || (other.base_ != nullptr && base_->timestamp < other.base_->timestamp);
}

int64_t KeyState::Start() const {
  return generation_ == 0 && base_ != nullptr ? NumberOf(base_->value) : 0;
}

bool KeyState::Counts(const Edit* increment) const {
  return increment->kind == Edit::Kind::kIncrement && !removed_sums_.contains(increment->first_increment);
}

bool KeyState::IsSet() const {
  return absl::c_all_of(fields_, [](const FieldEdit* field) { return field->edit->is_set; });
}

const FieldEdit* KeyState::HighestValue(const std::string& field) const {
  const FieldEdit* highest = nullptr;
  for (const FieldEdit* edit : fields_) {
    if (edit->field != field || !edit->value || edit->edit->is_set) continue;
    if (highest == nullptr || highest->edit->timestamp < edit->edit->timestamp) highest = edit;
  }
  return highest;
}

bool KeyState::Shows(const Edit* increment) const {
  return fields_.empty() && Contains(increment) && Counts(increment);
}

bool KeyState::Shows(const FieldEdit* edit) const {
  if (!absl::c_linear_search(fields_, edit)) return false;
  if (edit->edit->is_set) return IsSet();
  const FieldEdit* const highest = HighestValue(edit->field);
  return highest == nullptr || highest == edit || highest == edit->counts_from;
}

std::optional<kv::Value> KeyState::ValueOf(const std::string& field) const {
  std::optional<kv::Value> value;
  std::optional<int64_t> sum;
  for (const FieldEdit* edit : fields_) {
    if (edit->field != field || !Shows(edit)) continue;
    if (edit->value) value = edit->value;
    if (edit->delta) sum = sum.value_or(0) + edit->sum;
  }
  if (!sum) return value;
  return kv::Value{kv::Value::Kind::kText, absl::StrCat(NumberOf(value) + *sum)};
}

std::optional<kv::Value> KeyState::ComputeValue() const {
  if (!fields_.empty()) {
    std::map<std::string, std::optional<kv::Value>> values;
    for (const FieldEdit* edit : fields_) values[edit->field] = ValueOf(edit->field);
    std::vector<kv::Field> shown;
    for (const auto& [name, value] : values) {
      if (value) shown.push_back({name, value->bytes, value->kind});
    }
    return kv::MapOf(IsSet() ? kv::Value::Kind::kSet : kv::Value::Kind::kMap, std::move(shown));
  }
  std::optional<int64_t> sum;
  for (const Edit* edit : edits_) {
    if (Counts(edit)) sum = sum.value_or(0) + edit->delta;
  }
  if (sum) return kv::Value{kv::Value::Kind::kText, absl::StrCat(Start() + *sum)};
  return generation_ == 0 && base_ != nullptr && base_->fields.empty() ? base_->value : std::nullopt;
}

uint64_t KeyState::ExpiresUnixMs() const {
  if (!value_) return 0;
  uint64_t longest = 0;
  for (const Edit* change : expiries_) {
    if (change->expires_unix_ms == 0) return 0;
    longest = std::max(longest, change->expires_unix_ms);
  }
  return longest;
}

Timestamp KeyState::LastContentWrite() const {
  const Edit* last = nullptr;
  for (const Edit* edit : edits_) {
    const bool is_content = edit->IsBase() || edit->kind == Edit::Kind::kFields || Counts(edit);
    if (is_content && (last == nullptr || last->timestamp < edit->timestamp)) last = edit;
  }
  return last == nullptr ? Timestamp() : last->timestamp;
}

bool KeyState::Contains(const Edit* edit) const {
  return IsAmong(edits_, edit);
}

bool KeyState::HasChangedFields() const {
  return absl::c_any_of(edits_, [](const Edit* edit) { return edit->kind == Edit::Kind::kFields; });
}

std::string DescribeValue(const std::optional<kv::Value>& value, uint64_t expires_unix_ms) {
  if (!value) return "no value";
  return absl::StrCat("\"", kv::ToString(*value), "\"",
                      expires_unix_ms == 0 ? "" : absl::StrCat(" until ", expires_unix_ms));
}

std::string ToString(const KeyState& state) {
  return absl::StrCat(DescribeValue(state.Value(), state.ExpiresUnixMs()), " (base ",
                      state.base() == nullptr ? "none" : ToString(state.base()->timestamp), ", generation ",
                      state.generation(), ")");
}

}  // namespace lamppost::sim
