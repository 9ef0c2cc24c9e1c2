#include "services/kv/core/replication/early_tombstones.h"

#include <algorithm>
#include <utility>

#include "services/kv/core/store/record.h"
#include "services/kv/core/store/record_codec.h"

namespace lamppost::kv {

// If the peer refuses even a chunk of tombstones, the next chunk is due only after the peer has refused
// another catch-up.
bool EarlyTombstones::RecordAnswer(const SyncAnswer& answer, uint64_t now_ms) {
  const bool answers_chunk = answer.sequence == sequence_;
  if (answer.refusal == Refusal::kStorage) {
    refused_ms_ = now_ms;
    is_due_ = !answers_chunk;
  }
  if (!answers_chunk || answer.refusal != Refusal::kNone) return false;
  accepted_end_ = end_;
  is_due_ = has_more_;
  return true;
}

bool EarlyTombstones::IsPeerFull(uint64_t now_ms) const {
  constexpr uint64_t kRememberedMs = 5000;
  return refused_ms_ && now_ms - *refused_ms_ < kRememberedMs;
}

absl::StatusOr<EarlyTombstones::Chunk> EarlyTombstones::Next(
    const StoreReader& store, uint64_t stable, uint64_t bytes_max,
    absl::FunctionRef<bool(const Timestamp&)> is_needed) {
  constexpr size_t kVisitsMax = 1000;
  is_due_ = false;
  sequence_.reset();
  end_ = std::max(accepted_end_, FirstTombstoneListKey(stable + 1));
  Chunk chunk;
  VersionReader versions(&store);
  const auto cursor = store.Scan(Space::kTombstones, end_, "");
  for (size_t visits = 0; cursor->Valid() && visits < kVisitsMax && chunk.bytes < bytes_max; cursor->Next()) {
    absl::StatusOr<TombstoneList> list = DecodeTombstoneList(cursor->key(), cursor->value());
    if (!list.ok()) return list.status();
    visits += list->keys.size();
    for (std::string& key : list->keys) {
      absl::StatusOr<std::optional<Version>> version = versions.Get(key);
      if (!version.ok()) return version.status();
      const bool is_named = *version && (*version)->IsTombstone() && list->Names((*version)->timestamp);
      if (!is_named || !is_needed((*version)->timestamp)) continue;
      chunk.entries.push_back({std::move(key), **std::move(version)});
      chunk.bytes += ApproximateBytes(chunk.entries.back());
    }
    end_ = std::string(cursor->key()) + '\0';
  }
  if (!cursor->status().ok()) return cursor->status();
  has_more_ = cursor->Valid();
  chunk.last = !has_more_;
  return chunk;
}

}  // namespace lamppost::kv
