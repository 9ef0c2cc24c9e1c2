#include "services/kv/core/value/key_events.h"

#include "absl/algorithm/container.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {
namespace {

// before: null if the key is new.
void AppendFieldEvents(const std::string& key, const Value* before, const Value& after,
                       std::vector<KeyEvent>* events) {
  using Kind = KeyEvent::Kind;
  const bool is_comparable = before != nullptr && (before->kind == after.kind || after.bytes.empty());
  const std::vector<Field> old_fields =
      FieldsOf(is_comparable && HasFields(before->kind) ? absl::string_view(before->bytes) : "");
  size_t kept = 0;
  bool has_new_value = false;
  for (const Field& field : FieldsOf(after.bytes)) {
    const Field* const old = FindField(old_fields, field.name);
    kept += old != nullptr ? 1 : 0;
    has_new_value |= old == nullptr || *old != field;
  }
  if (has_new_value)
    events->push_back({key, after.kind == Value::Kind::kSet ? Kind::kMembersAdded : Kind::kFieldsSet});
  if (kept < old_fields.size())
    events->push_back(
        {key, before->kind == Value::Kind::kSet ? Kind::kMembersDeleted : Kind::kFieldsDeleted});
}

}  // namespace

void AppendKeyEvents(const std::string& key, const Version* before, const Version* after,
                     uint64_t now_unix_ms, std::vector<KeyEvent>* events) {
  using Kind = KeyEvent::Kind;
  if (IsSystemKey(key) || (before != nullptr && after != nullptr && *before == *after)) return;
  const auto add = [&](Kind kind) { events->push_back({key, kind}); };
  const bool had_value = before != nullptr && before->value && !before->IsEmptyMap();
  const bool had_expired = had_value && before->IsExpired(now_unix_ms);
  if (after == nullptr || after->IsTombstone() || after->IsEmptyMap()) {
    const bool is_emptied = had_value && after != nullptr && IsEmptied(*after);
    if (is_emptied) AppendFieldEvents(key, &*before->value, {Value::Kind::kMap, ""}, events);
    const bool is_expiry = !is_emptied && (had_expired || (after != nullptr && after->replaces_expired));
    if (had_value) add(is_expiry ? Kind::kExpired : Kind::kDeleted);
    return;
  }
  // Compares the contents, because a catch-up skips replaced versions, and a merge may change nothing.
  const auto is_new = [&](const Timestamp& renewal) { return had_value && !before->Knew(renewal); };
  const bool is_put = after->amendments.empty() || absl::c_any_of(AmendmentsOf(*after).renewals, is_new);
  const bool is_new_value =
      is_put || !had_value || before->value != after->value ||
      (had_expired && AmendmentsOf(*before).generation != AmendmentsOf(*after).generation);
  const bool is_new_key = !had_value || (had_expired && is_new_value);
  if (had_value && is_new_key) add(Kind::kExpired);
  if (HasFields(after->value->kind)) {
    AppendFieldEvents(key, is_new_key ? nullptr : &*before->value, *after->value, events);
  } else if (is_new_value) {
    add(!is_put && AmendmentsOf(*after).increments.Any() ? Kind::kIncremented : Kind::kPut);
  }
  const uint64_t old_expiry_unix_ms = is_put || is_new_key ? 0 : before->expires_unix_ms;
  if (after->expires_unix_ms == old_expiry_unix_ms) return;
  add(after->expires_unix_ms != 0 ? Kind::kExpirySet : Kind::kExpiryRemoved);
}

}  // namespace lamppost::kv
