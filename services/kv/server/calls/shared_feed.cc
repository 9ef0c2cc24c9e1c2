#include "services/kv/server/calls/shared_feed.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "services/kv/core/store/conflict.h"
#include "services/kv/server/codec/collection_codec.h"

namespace lamppost::kv {
namespace {

// Returns the prefix of all stored keys in the scope, or nothing if the scope is a single stored key.
std::optional<std::string> StoredPrefixOf(const WatchScope& scope) {
  if (scope.subject == WatchScope::Subject::kConflicts) return std::string(kConflictKeyPrefix);
  if (scope.key) return std::nullopt;
  return scope.prefix;
}

}  // namespace

absl::Status CompleteWatched(const StoreReader& snapshot, uint64_t chunk_bytes, bool wants_values,
                             KeyedVersion* entry) {
  constexpr uint64_t kChunkBytesMax = uint64_t{16} << 20;
  return CompleteHeader(snapshot, entry->key, {.fields = wants_values && chunk_bytes < kChunkBytesMax},
                        &entry->version);
}

bool SharedFeed::Admits(const VersionVector& reached) const {
  return reached_.IsCoveredBy(reached) && (!IsInRound() || scan_->to().IsCoveredBy(reached));
}

void SharedFeed::Join(WatcherId id, WatchScope scope, VersionVector reached, bool wants_values) {
  if (const std::optional<std::string> prefix = StoredPrefixOf(scope)) {
    by_prefix_[*prefix].push_back(id);
    ++prefix_lengths_[prefix->size()];
  } else {
    by_key_[*scope.key].push_back(id);
  }
  watchers_[id] = {std::move(scope), std::move(reached), wants_values};
}

void SharedFeed::Leave(WatcherId id) {
  const WatchScope& scope = watchers_.at(id).scope;
  const std::optional<std::string> prefix = StoredPrefixOf(scope);
  if (prefix) {
    --prefix_lengths_[prefix->size()];
    if (prefix_lengths_[prefix->size()] == 0) prefix_lengths_.erase(prefix->size());
  }
  Index& index = prefix ? by_prefix_ : by_key_;
  const auto entry = index.find(prefix ? *prefix : *scope.key);
  std::vector<WatcherId>& ids = entry->second;
  ids.erase(std::find(ids.begin(), ids.end(), id));
  if (ids.empty()) index.erase(entry);
  watchers_.erase(id);
}

VersionVector SharedFeed::ReachedBy(WatcherId id) const {
  VersionVector reached = watchers_.at(id).joined_at;
  reached.RaiseAll(reached_);
  return reached;
}

void SharedFeed::Reset(VersionVector reached) {
  scan_ = nullptr;
  reached_ = std::move(reached);
}

void SharedFeed::ForEachWatcher(absl::string_view key, absl::FunctionRef<void(WatcherId)> visit) const {
  const auto look_up = [&](const Index& index, absl::string_view text) {
    const auto entry = index.find(text);
    if (entry == index.end()) return;
    for (const WatcherId id : entry->second) {
      if (watchers_.at(id).scope.Includes(key)) visit(id);
    }
  };
  look_up(by_key_, key);
  for (const auto& [length, count] : prefix_lengths_) {
    if (length > key.size()) break;
    look_up(by_prefix_, key.substr(0, length));
  }
}

bool SharedFeed::Begin(std::unique_ptr<StoreReader> snapshot, const WatchedData& data) {
  newest_read_ = data;
  if (watchers_.empty()) {
    reached_ = data.writes;
    return true;
  }
  if (!data.gc_watermark.IsCoveredBy(reached_)) return false;
  CatchUpOptions options;
  options.wants = [this](absl::string_view key) {
    bool is_wanted = false;
    ForEachWatcher(key, [&](WatcherId) { is_wanted = true; });
    return is_wanted;
  };
  options.complete = [this](const StoreReader& store, uint64_t chunk_bytes, KeyedVersion* entry) {
    if (!entry->version.IsHeader()) return absl::OkStatus();
    bool wants_values = false;
    ForEachWatcher(entry->key, [&](WatcherId id) { wants_values |= watchers_.at(id).wants_values; });
    return CompleteWatched(store, chunk_bytes, wants_values, entry);
  };
  options.uncovered = CatchUpOptions::Uncovered::kLeftOut;
  options.entries_max = options_.events_max;
  options.visits_max = options_.visits_max;
  options.search_bytes_max = options_.search_bytes_max;
  scan_ = std::make_unique<CatchUp>(std::move(snapshot), reached_, data.writes, std::move(options));
  return true;
}

absl::StatusOr<absl::flat_hash_map<SharedFeed::WatcherId, SharedFeed::Events>> SharedFeed::Next() {
  absl::StatusOr<CatchUp::Chunk> chunk = scan_->Next(options_.bytes_max);
  if (!chunk.ok()) return chunk.status();
  absl::flat_hash_map<WatcherId, Events> events;
  entries_ = std::move(chunk->entries);
  for (const KeyedVersion& entry : entries_) {
    ForEachWatcher(entry.key, [&](WatcherId id) {
      if (!watchers_.at(id).joined_at.Covers(entry.version.timestamp)) events[id].versions.push_back(&entry);
    });
  }
  for (auto& [id, of_watcher] : events) of_watcher.before = ReachedBy(id);
  reached_.RaiseAll(chunk->last ? scan_->to() : chunk->visited);
  if (chunk->last) scan_ = nullptr;
  return events;
}

}  // namespace lamppost::kv
