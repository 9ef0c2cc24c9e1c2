#include "tests/sim/key_state.h"

#include <algorithm>
#include <iterator>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"

namespace lamppost::sim {
namespace {

bool HasLowerNumber(const Edit* a, const Edit* b) {
  return a->number < b->number;
}

bool IsAmong(const std::vector<const Edit*>& edits, const Edit* edit) {
  return std::binary_search(edits.begin(), edits.end(), edit, HasLowerNumber);
}

}  // namespace

KeyState::Ptr KeyState::Initial() {
  return std::make_shared<KeyState>();
}

KeyState::Ptr KeyState::After(const Edit* edit) const {
  auto after = std::make_shared<KeyState>();
  if (edit->IsBase()) {
    after->base_ = edit;
  } else {
    *after = *this;
  }
  after->edits_.push_back(edit);
  if (edit->sets_expiry) after->expiries_ = {edit};
  return after;
}

KeyState::Ptr KeyState::NextGeneration() const {
  auto next = std::make_shared<KeyState>();
  next->base_ = base_;
  next->generation_ = generation_ + 1;
  return next;
}

KeyState::Ptr KeyState::Join(const Ptr& a, const Ptr& b) {
  if (a == b || b->IsBelow(*a)) return a;
  if (a->IsBelow(*b)) return b;
  auto joined = std::make_shared<KeyState>();
  joined->base_ = a->base_;
  joined->generation_ = a->generation_;
  std::set_union(a->edits_.begin(), a->edits_.end(), b->edits_.begin(), b->edits_.end(),
                 std::back_inserter(joined->edits_), HasLowerNumber);
  if (joined->edits_.size() == a->edits_.size()) return a;
  if (joined->edits_.size() == b->edits_.size()) return b;
  for (const Edit* change : a->expiries_) {
    if (!b->Contains(change) || IsAmong(b->expiries_, change)) joined->expiries_.push_back(change);
  }
  for (const Edit* change : b->expiries_) {
    if (!a->Contains(change)) joined->expiries_.push_back(change);
  }
  std::sort(joined->expiries_.begin(), joined->expiries_.end(), HasLowerNumber);
  return joined;
}

bool KeyState::IsBelow(const KeyState& other) const {
  if (base_ == other.base_) return generation_ < other.generation_;
  return base_ == nullptr || (other.base_ != nullptr && base_->timestamp < other.base_->timestamp);
}

int64_t KeyState::Start() const {
  int64_t start = 0;
  const bool has_value = generation_ == 0 && base_ != nullptr && base_->value;
  return has_value && absl::SimpleAtoi(base_->value->bytes, &start) ? start : 0;
}

std::optional<kv::Value> KeyState::Value() const {
  int64_t sum = 0;
  bool is_counter = false;
  for (const Edit* edit : edits_) {
    sum += edit->delta;
    is_counter |= edit->kind == Edit::Kind::kIncrement;
  }
  if (is_counter) return kv::Value{kv::Value::Kind::kText, absl::StrCat(Start() + sum)};
  return generation_ == 0 && base_ != nullptr ? base_->value : std::nullopt;
}

uint64_t KeyState::ExpiresUnixMs() const {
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
    if (edit->kind != Edit::Kind::kExpire && (last == nullptr || last->timestamp < edit->timestamp))
      last = edit;
  }
  return last == nullptr ? Timestamp() : last->timestamp;
}

bool KeyState::Contains(const Edit* edit) const {
  return IsAmong(edits_, edit);
}

std::string DescribeValue(const std::optional<kv::Value>& value, uint64_t expires_unix_ms) {
  if (!value) return "no value";
  return absl::StrCat("\"", value->bytes, "\"",
                      expires_unix_ms == 0 ? "" : absl::StrCat(" until ", expires_unix_ms));
}

std::string ToString(const KeyState& state) {
  return absl::StrCat(DescribeValue(state.Value(), state.ExpiresUnixMs()), " (base ",
                      state.base() == nullptr ? "none" : ToString(state.base()->timestamp), ", generation ",
                      state.generation(), ")");
}

}  // namespace lamppost::sim
