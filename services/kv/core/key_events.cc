#include "services/kv/core/key_events.h"

#include "services/kv/core/amendments.h"
#include "services/kv/core/limits.h"

namespace lamppost::kv {

void AppendKeyEvents(const std::string& key, const std::optional<VersionSummary>& before,
                     const Version* after, uint64_t now_unix_ms, std::vector<KeyEvent>* events) {
  using Kind = KeyEvent::Kind;
  if (IsSystemKey(key)) return;
  const auto add = [&](Kind kind) { events->push_back({key, kind}); };
  const bool had_value = before && !before->is_tombstone;
  const uint64_t old_expiry_unix_ms = had_value ? before->expires_unix_ms : 0;
  const bool had_expired = old_expiry_unix_ms != 0 && old_expiry_unix_ms <= now_unix_ms;
  if (after == nullptr || after->IsTombstone()) {
    const bool is_expiry = had_expired || (after != nullptr && after->replaces_expired);
    if (had_value) add(is_expiry ? Kind::kExpired : Kind::kDeleted);
    return;
  }
  // A catch-up skips replaced versions, so a change of the expiry can also bring a new value.
  const Version content = LatestContent(*after);
  const bool is_new_value = !had_value || content.timestamp.counter > before->counter ||
                            content.timestamp == after->timestamp || IsMerge(*after);
  if (is_new_value && had_expired) add(Kind::kExpired);
  if (is_new_value) add(content.amendments.empty() ? Kind::kPut : Kind::kIncremented);
  const bool is_put = after->amendments.empty();
  const bool changes_expiry = is_put || !is_new_value || after->expires_unix_ms != old_expiry_unix_ms;
  if (changes_expiry && after->expires_unix_ms != 0) add(Kind::kExpirySet);
  const bool had_live_expiry = old_expiry_unix_ms != 0 && !(is_new_value && had_expired);
  if (!is_put && after->expires_unix_ms == 0 && had_live_expiry) add(Kind::kExpiryRemoved);
}

}  // namespace lamppost::kv
