#include "services/kv/core/replication/change_feed.h"

#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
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

ChangeFeed::ChangeFeed(WatchScope scope, VersionVector from, const VersionVector& version_vector,
                       const VersionVector& gc_watermark, ChangeFeedOptions options)
    : scope_(std::move(scope)), options_(options), reached_(std::move(from)) {
  if (!reached_.empty()) return;
  is_filling_ = !gc_watermark.IsCoveredBy(version_vector);
  collected_before_ = gc_watermark;
}

absl::Status ChangeFeed::CheckGcWatermark(const VersionVector& gc_watermark) const {
  if (is_filling_) {
    return MakeRetryableError(
        absl::StatusCode::kUnavailable, reasons::kFilling,
        "this node is still receiving a full Sync: retry later, or watch on another node", 1000);
  }
  for (const auto& [origin, counter] : gc_watermark) {
    if (counter <= reached_.At(origin) || counter <= collected_before_.At(origin)) continue;
    return MakeError(
        absl::StatusCode::kOutOfRange, reasons::kWatchTooOld,
        absl::StrCat(
            "the watch has missed deletions whose tombstones have been garbage collected: it has reached ",
            ToString(origin), " up to ", reached_.At(origin), ", and tombstones up to ", counter,
            " are collected; scan, and watch from the session of the scan's first page"));
  }
  return absl::OkStatus();
}

absl::Status ChangeFeed::Begin(std::unique_ptr<StoreReader> snapshot, const VersionVector& to,
                               const VersionVector& gc_watermark) {
  if (absl::Status status = CheckGcWatermark(gc_watermark); !status.ok()) return status;
  newest_read_ = to;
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
  scan_ = std::make_unique<CatchUp>(std::move(snapshot), reached_, to, std::move(options));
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
  reached_.RaiseAll(chunk->last ? scan_->to() : chunk->visited);
  if (chunk->last) scan_ = nullptr;
  return std::move(chunk->entries);
}

}  // namespace lamppost::kv
