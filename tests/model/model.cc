#include "tests/model/model.h"

#include <algorithm>
#include <iterator>
#include <map>

#include "absl/algorithm/container.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"

namespace lamppost::model {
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

bool IsInteger(absl::string_view text) {
  int64_t number = 0;
  return absl::SimpleAtoi(text, &number);
}

// The fields point into the reading.
std::vector<kv::Field> FieldsIn(const Reading& reading) {
  if (!reading.value || !kv::HasFields(reading.value->kind)) return {};
  return kv::FieldsOf(reading.value->bytes);
}

bool AmendsContent(const Command& command) {
  return command.verb == Verb::kIncrement || command.verb == Verb::kChangeFields;
}

// Whether an amendment replaces the expiry in force.
bool ChangesExpiry(const Command& command, uint64_t expires_unix_ms) {
  if (command.if_no_expiry && expires_unix_ms != 0) return false;
  return command.verb == Verb::kExpire || command.ttl_ms || command.expires_unix_ms != 0;
}

bool OnlyRenews(const Edit& put, const Event& event, const KeyState& before) {
  const Reading visible = before.Content().At(event.unix_ms);
  if (event.finds_no_value || visible.value != put.value) return false;
  if (absl::c_any_of(before.edits(), [&](const Edit* edit) { return before.Shows(edit); })) return false;
  return put.expires_unix_ms == 0 || visible.IsExpired(put.expires_unix_ms);
}

// Decides whether a command is a base or an amendment, and whether it sets the expiry.
Edit* AddEdit(const Command& command, const Event& event, const KeyState& before, EditLog* log) {
  Edit& edit = log->emplace_back();
  edit.verb = command.verb;
  edit.timestamp = event.timestamp;
  edit.number = log->size();
  edit.expires_unix_ms = command.ttl_ms ? event.unix_ms + *command.ttl_ms : command.expires_unix_ms;
  switch (command.verb) {
    case Verb::kPut:
      edit.value = command.value;
      edit.sets_expiry = true;
      if (command.may_renew && OnlyRenews(edit, event, before)) edit.verb = Verb::kExpire;
      if (!kv::HasFields(command.value.kind)) break;
      edit.is_set = command.value.kind == kv::Value::Kind::kSet;
      for (const kv::Field& field : kv::FieldsOf(command.value.bytes))
        edit.fields.push_back({std::string(field.name), field.ToValue()});
      break;
    case Verb::kDelete:
      break;
    case Verb::kExpire:
      edit.sets_expiry = !Reading{{}, edit.expires_unix_ms}.IsExpired(event.unix_ms);
      if (!edit.sets_expiry) edit.verb = Verb::kDelete;
      break;
    case Verb::kIncrement:
      edit.delta = command.delta;
      break;
    case Verb::kChangeFields:
      edit.is_set = command.map.kind == kv::Value::Kind::kSet;
      for (const kv::FieldChange& field : command.map.fields)
        edit.fields.push_back({field.name, field.value, field.delta});
      break;
  }
  if (AmendsContent(command)) edit.sets_expiry = ChangesExpiry(command, before.ExpiresUnixMs());
  return &edit;
}

void MarkEnded(const KeyState& state) {
  for (const Edit* edit : state.edits()) edit->has_ended = true;
}

// Marks the edits that a base has replaced, or the increments and fields that an amendment has removed.
void MarkReplaced(const KeyState& before, const Edit& edit, const KeyState& after) {
  if (edit.IsBase()) MarkEnded(before);
  if (edit.verb != Verb::kChangeFields) return;
  for (const Edit* earlier : before.edits()) earlier->has_ended |= earlier->verb == Verb::kIncrement;
  for (const FieldEdit* field : before.fields())
    field->has_ended |= !absl::c_linear_search(after.fields(), field);
}

// Marks the edits of `side` that a merge within their generation hides, if they have expired or lose to an
// equal value.
void MarkHarmlessLosses(const KeyState& side, const KeyState& joined, uint64_t unix_ms) {
  if (!joined.HasChangedFields()) return;
  const bool is_harmless = WhyHarmless(side.Content(), joined.Content(), unix_ms) != nullptr;
  for (const Edit* edit : side.edits())
    edit->has_ended |= is_harmless && side.Shows(edit) && !joined.Shows(edit);
  for (const FieldEdit* field : side.fields()) {
    if (!side.Shows(field) || joined.Shows(field)) continue;
    const Reading loser = {side.ValueOf(field->field), joined.ExpiresUnixMs()};
    field->has_ended |= field->edit->is_set
                            ? is_harmless
                            : WhyHarmless(loser, {joined.ValueOf(field->field)}, unix_ms) != nullptr;
  }
}

// For a state that loses to an absent value, which leaves its fields deleted.
void MarkDeletionsEnded(const KeyState& lower) {
  if (!lower.Value() && lower.HasChangedFields()) MarkEnded(lower);
  for (const Edit* edit : lower.edits()) {
    for (const FieldEdit& field : edit->fields) field.has_ended |= field.IsDeletion();
  }
}

bool MayExpireTogether(const std::vector<KeyState::Ptr>& some, const std::vector<KeyState::Ptr>& others,
                       uint64_t unix_ms) {
  return absl::c_any_of(some, [&](const KeyState::Ptr& one) {
    return absl::c_any_of(
        others, [&](const KeyState::Ptr& other) { return KeyState::Join(one, other)->IsExpired(unix_ms); });
  });
}

}  // namespace

bool MeetsConditions(const Command& command, const Reading& visible, const Timestamp& version) {
  if (command.if_exists && *command.if_exists != visible.value.has_value()) return false;
  return !command.if_version || (visible.value && *command.if_version == version);
}

const char* TypeErrorOf(const Command& command, const Reading& visible) {
  if (!visible.value || !AmendsContent(command)) return nullptr;
  if (command.verb == Verb::kIncrement) {
    if (kv::HasFields(visible.value->kind)) return "WRONG_TYPE";
    return IsInteger(visible.value->bytes) ? nullptr : "VALUE_NOT_INTEGER";
  }
  if (visible.value->kind != command.map.kind) return "WRONG_TYPE";
  const std::vector<kv::Field> fields = FieldsIn(visible);
  for (const kv::FieldChange& change : command.map.fields) {
    const kv::Field* const field = kv::FindField(fields, change.name);
    if (change.delta && field != nullptr && !IsInteger(field->bytes)) return "VALUE_NOT_INTEGER";
  }
  return nullptr;
}

bool HasEffect(const Command& command, const Reading& visible) {
  if (command.verb != Verb::kExpire && command.verb != Verb::kChangeFields) return true;
  if (visible.value && ChangesExpiry(command, visible.expires_unix_ms)) return true;
  const std::vector<kv::Field> fields = FieldsIn(visible);
  return absl::c_any_of(command.map.fields, [&](const kv::FieldChange& field) {
    return !field.IsDeletion() || kv::FindField(fields, field.name) != nullptr;
  });
}

KeyState::Ptr KeyState::Initial() {
  return std::make_shared<KeyState>();
}

KeyState::Ptr KeyState::After(const Command& command, const Event& event, EditLog* log) const {
  if (AmendsContent(command) && value_ && (event.finds_no_value || IsExpired(event.unix_ms))) {
    MarkEnded(*this);
    return NextGeneration().After(command, event, log);
  }
  Edit* const edit = AddEdit(command, event, *this, log);
  Ptr after = With(edit);
  MarkReplaced(*this, *edit, *after);
  return after;
}

// Also completes the edit.
KeyState::Ptr KeyState::With(Edit* edit) const {
  auto after = std::make_shared<KeyState>();
  if (edit->IsBase()) {
    after->base_ = edit;
  } else {
    *after = *this;
    after->is_removed_ = false;
    if (!value_) after->expiries_.clear();  // Those of an emptied map.
  }
  if (edit->verb == Verb::kIncrement) edit->first_increment = FirstIncrementOf(edit);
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
    if (earlier->verb == Verb::kIncrement) removed_sums_.insert(earlier->first_increment);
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

KeyState KeyState::NextGeneration() const {
  KeyState next;
  next.base_ = base_;
  next.generation_ = generation_ + 1;
  return next;
}

KeyState::Ptr KeyState::Removed() const {
  MarkEnded(*this);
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

KeyState::Ptr KeyState::Receive(const Ptr& held, const Ptr& received, uint64_t unix_ms) {
  Ptr joined = Join(held, received);
  const KeyState& lower = held->IsBelow(*received) ? *held : *received;
  // A Delete loses nothing to a value that has expired.
  const KeyState& decisive = lower.Value() ? lower : *joined;
  if (lower.IsBelow(*joined)) {
    if (decisive.IsExpired(unix_ms)) MarkEnded(lower);
    const bool leaves_deleted = !joined->Value() || joined->IsExpired(unix_ms);
    if (leaves_deleted) MarkDeletionsEnded(lower);
    for (const Edit* edit : lower.edits()) edit->has_ended |= edit->IsRenewal() && leaves_deleted;
  } else {
    MarkHarmlessLosses(*held, *joined, unix_ms);
    MarkHarmlessLosses(*received, *joined, unix_ms);
  }
  return joined;
}

bool KeyState::IsBelow(const KeyState& other) const {
  if (base_ == other.base_) return generation_ < other.generation_;
  return base_ == nullptr || (other.base_ != nullptr && base_->timestamp < other.base_->timestamp);
}

int64_t KeyState::SumWith(const std::vector<const Edit*>& increments) const {
  int64_t sum = generation_ == 0 && base_ != nullptr ? NumberOf(base_->value) : 0;
  for (const Edit* increment : increments) sum += increment->delta;
  return sum;
}

bool KeyState::Counts(const Edit* increment) const {
  return increment->verb == Verb::kIncrement && !removed_sums_.contains(increment->first_increment);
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

// A map hides members. The highest value shows, with the increments that count from it. Without a value, all
// increments count.
bool KeyState::Shows(const FieldEdit* edit) const {
  if (!absl::c_linear_search(fields_, edit)) return false;
  if (edit->edit->is_set) return IsSet();
  const FieldEdit* const highest = HighestValue(edit->field);
  return highest == nullptr || highest == edit || highest == edit->counts_from;
}

std::set<std::string> KeyState::HiddenFields() const {
  std::set<std::string> hidden;
  for (const Edit* edit : edits_) {
    if (Counts(edit) && !Shows(edit)) hidden.insert("");
  }
  for (const FieldEdit* field : fields_) {
    if (!Shows(field)) hidden.insert(field->edit->is_set ? "" : field->field);
  }
  return hidden;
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
  std::vector<const Edit*> increments;
  for (const Edit* edit : edits_) {
    if (Counts(edit)) increments.push_back(edit);
  }
  if (!increments.empty()) return kv::Value{kv::Value::Kind::kText, absl::StrCat(SumWith(increments))};
  return generation_ == 0 && base_ != nullptr && base_->fields.empty() ? base_->value : std::nullopt;
}

// Of the changes that no other change has seen, the longest counts.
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
    const bool is_content =
        edit->IsBase() || edit->IsRenewal() || edit->verb == Verb::kChangeFields || Counts(edit);
    if (is_content && (last == nullptr || last->timestamp < edit->timestamp)) last = edit;
  }
  return last == nullptr ? Timestamp() : last->timestamp;
}

bool KeyState::Contains(const Edit* edit) const {
  return IsAmong(edits_, edit);
}

bool KeyState::HasChangedFields() const {
  return absl::c_any_of(edits_, [](const Edit* edit) { return edit->verb == Verb::kChangeFields; });
}

bool HasLost(const Edit& edit, const KeyState& written, const KeyState& last) {
  if ((edit.verb == Verb::kExpire && !edit.IsRenewal()) || edit.verb == Verb::kChangeFields) return false;
  const bool is_hidden = edit.verb == Verb::kIncrement && last.Contains(&edit) && !last.Shows(&edit);
  return is_hidden || written.IsBelow(last);
}

bool HasLost(const FieldEdit& edit, const KeyState& last) {
  return edit.IsDeletion() ? !last.Contains(edit.edit) : !last.Shows(&edit);
}

// A change of the expiry loses only to a later generation of its base, which it would have prevented. A
// renewal also loses to the value of another base.
std::vector<const Edit*> EditsAtStake(const KeyState& loser, const KeyState& winner, bool loses_to_value) {
  std::vector<const Edit*> edits = loser.edits();
  if (winner.base() == loser.base()) return edits;
  std::erase_if(edits, [&](const Edit* edit) {
    return edit->verb == Verb::kExpire && !(edit->IsRenewal() && loses_to_value);
  });
  return edits;
}

uint64_t EntryExpiresUnixMs(const Reading& loser, const Reading& winner) {
  if (loser.expires_unix_ms == 0 || winner.expires_unix_ms == 0) return 0;
  return std::max(loser.expires_unix_ms, winner.expires_unix_ms);
}

const char* WhyHarmless(const Reading& loser, const Reading& winner, uint64_t unix_ms) {
  if (loser.value == winner.value) return "the two values are equal";
  return loser.IsExpired(unix_ms) ? "the loser had expired" : nullptr;
}

// Within a generation, a value loses only to another type, or to an expiry that ends its fields.
const char* WhyKeyCannotLose(const Reading& lost, const std::vector<KeyState::Ptr>& losers,
                             const std::vector<KeyState::Ptr>& winners, uint64_t unix_ms) {
  const KeyState& loser = *losers.front();
  const KeyState& winner = *winners.front();
  if (winner.IsBelow(loser)) return "the winner has a lower base or generation";
  if (loser.IsBelow(winner)) return nullptr;
  const bool is_map = lost.value && lost.value->kind == kv::Value::Kind::kMap;
  if (!is_map && winner.HasChangedFields()) return nullptr;
  if (loser.HasChangedFields() && MayExpireTogether(losers, winners, unix_ms)) return nullptr;
  return "both values belong to one generation, and merge";
}

// A write that knew the loser would have replaced it, so the winner's version must still hold it.
const char* WhyFieldCannotLose(const std::string& field, const Reading& loser, const Reading& winner,
                               const std::vector<KeyState::Ptr>& states) {
  std::set<const FieldEdit*> shown_by_losers;
  std::set<const FieldEdit*> hidden_by_winners;
  for (const KeyState::Ptr& state : states) {
    const std::optional<kv::Value> value = state->ValueOf(field);
    for (const FieldEdit* edit : state->fields()) {
      if (edit->field != field) continue;
      if (value == loser.value && state->Shows(edit)) shown_by_losers.insert(edit);
      if (value == winner.value && !state->Shows(edit)) hidden_by_winners.insert(edit);
    }
  }
  const auto is_hidden = [&](const FieldEdit* edit) { return hidden_by_winners.contains(edit); };
  return absl::c_any_of(shown_by_losers, is_hidden) ? nullptr : "no node has hidden that value of the field";
}

std::string ToString(const Reading& reading) {
  if (!reading.value) return "no value";
  return absl::StrCat("\"", kv::ToString(*reading.value), "\"",
                      reading.expires_unix_ms == 0 ? "" : absl::StrCat(" until ", reading.expires_unix_ms));
}

std::string ToString(const KeyState& state) {
  return absl::StrCat(ToString(state.Content()), " (base ",
                      state.base() == nullptr ? "none" : ToString(state.base()->timestamp), ", generation ",
                      state.generation(), ")");
}

}  // namespace lamppost::model
