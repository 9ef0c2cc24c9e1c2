#include "services/kv/core/replication/change_feed.h"

#include <utility>

#include "absl/strings/match.h"
#include "services/common/check.h"
#include "services/kv/core/replication/catch_up.h"
#include "services/kv/core/store/conflict.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {

bool WatchScope::Includes(absl::string_view candidate) const {
  if (subject == Subject::kConflicts)
    return IsConflictKey(candidate) && absl::EndsWith(candidate, conflict_key_end);
  if (key) return candidate == *key;
  return IsClientKey(candidate) && !IsInternalKey(candidate) && absl::StartsWith(candidate, prefix);
}

KeyRange WatchScope::Keys() const {
  if (subject == Subject::kConflicts) return KeysWithPrefix(kConflictKeyPrefix);
  if (key) return {*key, *key + '\0'};
  return prefix.empty() ? KeyRange{"", std::string(kElementKeyPrefix)} : KeysWithPrefix(prefix);
}

std::optional<uint64_t> ConsistentUnixMs(const VersionVector& reached,
                                         const std::optional<WatchedData>& newest_read,
                                         const WatchedData& current) {
  if (current.IsReportedUpTo(reached)) return current.unix_ms;
  if (newest_read && newest_read->IsReportedUpTo(reached)) return newest_read->unix_ms;
  return std::nullopt;
}

std::optional<uint64_t> ChangeFeed::ConsistentAt(const WatchedData& data) const {
  return ConsistentUnixMs(reached(), newest_read_, data);
}

absl::Status ChangeFeed::Begin(std::unique_ptr<StoreReader> snapshot, const WatchedData& data) {
  if (absl::Status status = position_.CheckGcWatermark(data.gc_watermark); !status.ok()) return status;
  newest_read_ = data;
  if (scan_ != nullptr) {
    scan_->ReplaceSnapshot(std::move(snapshot));
    return absl::OkStatus();
  }
  CatchUpOptions options;
  options.keys = scope_.Keys();
  options.wants = [this](absl::string_view key) { return scope_.Includes(key); };
  options.uncovered = CatchUpOptions::Uncovered::kLeftOut;
  options.entries_max = options_.events_max;
  options.visits_max = options_.visits_max;
  options.complete = options_.complete;
  scan_ = std::make_unique<CatchUp>(std::move(snapshot), reached(), data.writes, std::move(options));
  return absl::OkStatus();
}

void ChangeFeed::Suspend() {
  if (scan_ != nullptr) scan_->ReplaceSnapshot(nullptr);
}

absl::StatusOr<std::vector<KeyedVersion>> ChangeFeed::Next() {
  LAMPPOST_CHECK(IsInRound(), "a feed reads only during a round");
  scan_->set_search_bytes_max(options_.search_bytes_max);
  absl::StatusOr<CatchUp::Chunk> chunk = scan_->Next(options_.bytes_max);
  if (!chunk.ok()) {
    scan_ = nullptr;
    return chunk.status();
  }
  // Raise `reached` only to counters of real writes, and not to chunk->progress. A counter that belongs to no
  // write may be known only to its origin. If that origin is gone for good, no node would ever cover
  // `reached`, and the watch could not resume.
  position_.reached.RaiseAll(chunk->last ? scan_->to() : chunk->visited);
  if (chunk->last) scan_ = nullptr;
  return std::move(chunk->entries);
}

}  // namespace lamppost::kv
