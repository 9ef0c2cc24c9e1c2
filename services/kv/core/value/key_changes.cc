#include "services/kv/core/value/key_changes.h"

#include <utility>

#include "absl/algorithm/container.h"
#include "services/kv/core/value/amendments.h"

namespace lamppost::kv {

KeyChange& KeyChanges::Of(absl::string_view key) {
  if (changes_.size() == sealed_ || changes_.back().key != key) changes_.push_back({std::string(key)});
  return changes_.back();
}

std::vector<KeyChange> KeyChanges::Take() {
  sealed_ = 0;
  return std::exchange(changes_, {});
}

void AppendKeyEvents(const Version* before, const Version* after, uint64_t now_unix_ms,
                     std::vector<KeyEvent>* events) {
  using Kind = KeyEvent::Kind;
  if (before != nullptr && after != nullptr && *before == *after) return;
  const auto add = [&](Kind kind) { events->push_back({kind}); };
  const bool had_value = before != nullptr && before->value;
  const bool had_expired = had_value && before->IsExpired(now_unix_ms);
  if (after == nullptr || after->IsTombstone()) {
    if (had_value && !had_expired && after != nullptr && IsEviction(*after)) return add(Kind::kEvicted);
    const bool is_expiry = had_expired || (after != nullptr && after->replaces_expired);
    if (had_value) add(is_expiry ? Kind::kExpired : Kind::kDeleted);
    return;
  }
  // Derive the events from the contents of the two versions, because `after` need not be the result of a
  // single write: a catch-up skips replaced versions, and a version that stores a merged result may have the
  // same content as `before`.
  const Amendments amendments = AmendmentsOf(*after);
  const auto is_new = [&](const Timestamp& write) { return had_value && !before->Knew(write); };
  const bool is_put = after->amendments.empty() || absl::c_any_of(amendments.renewals, is_new);
  const bool is_new_value =
      is_put || !had_value || before->value != after->value || (had_expired && is_new(amendments.created));
  const bool is_new_key = !had_value || (had_expired && is_new_value);
  // Removing the last element is reported as a deletion, so report no creation or expiry for an empty
  // collection.
  const bool is_emptied =
      after->IsHeader() && amendments.size == 0 && after->value->kind != Value::Kind::kStream;
  if (had_value && is_new_key) add(Kind::kExpired);
  if (is_new_key && !is_emptied) add(Kind::kCreated);
  if (is_new_value && !after->IsHeader())
    add(!is_put && amendments.increments.Any() ? Kind::kIncremented : Kind::kPut);
  const uint64_t old_expiry_unix_ms = is_put || is_new_key ? 0 : before->expires_unix_ms;
  if (after->expires_unix_ms == old_expiry_unix_ms || is_emptied) return;
  add(after->expires_unix_ms != 0 ? Kind::kExpirySet : Kind::kExpiryRemoved);
}

}  // namespace lamppost::kv
