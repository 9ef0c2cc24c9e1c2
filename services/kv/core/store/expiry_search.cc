#include "services/kv/core/store/expiry_search.h"

#include <algorithm>
#include <memory>
#include <utility>

#include "absl/status/statusor.h"

namespace lamppost::kv {
namespace {

// How far beyond the due entries a sweep looks for the next expiry. The limit matters because RocksDB may
// have to skip the deleted entries of many renewed values. If a sweep finds nothing within this range, the
// next sweep looks to the end of the index.
constexpr uint64_t kLookAheadMs = 10'000;

}  // namespace

void ExpirySearch::Note(const std::string& node_id, uint64_t expires_unix_ms) {
  Writer& writer = writers_[node_id];
  if (expires_unix_ms < writer.first_unix_ms) writer = {expires_unix_ms, /*is_guess=*/expires_unix_ms == 0};
  if (IsSweeping() && node_id == node_id_) remaining_unix_ms_ = std::min(remaining_unix_ms_, expires_unix_ms);
}

void ExpirySearch::Restart() {
  for (const auto& [node_id, writer] : writers_) Note(node_id, 0);
}

std::vector<ExpiryKey> ExpirySearch::Sweep(const StoreReader& store, uint64_t until_unix_ms,
                                           size_t visits_max, IsResponsible is_responsible) {
  std::vector<ExpiryKey> due;
  size_t room = visits_max;
  for (auto it = writers_.lower_bound(IsSweeping() ? node_id_ : ""); it != writers_.end(); ++it) {
    const auto& [node_id, writer] = *it;
    const bool is_due = writer.first_unix_ms <= until_unix_ms && is_responsible(node_id);
    if (is_due && !SweepWriter(store, node_id, until_unix_ms, &room, &due)) break;
    position_.clear();
  }
  return due;
}

bool ExpirySearch::SweepWriter(const StoreReader& store, const std::string& node_id, uint64_t until_unix_ms,
                               size_t* room, std::vector<ExpiryKey>* due) {
  Writer& writer = writers_.at(node_id);
  if (!IsSweeping()) {
    node_id_ = node_id;
    position_ = EncodeExpiryKey(node_id, writer.first_unix_ms, "");
    remaining_unix_ms_ = UINT64_MAX;
  }
  const uint64_t end_unix_ms = writer.is_guess ? UINT64_MAX : until_unix_ms + kLookAheadMs;
  const std::string end = EncodeExpiryKey(node_id, end_unix_ms, "");
  uint64_t next_unix_ms = end_unix_ms;
  const std::unique_ptr<Cursor> cursor = store.Scan(Space::kExpiries, std::min(position_, end), end);
  for (; cursor->Valid(); cursor->Next(), --*room) {
    if (*room == 0) {
      position_ = std::string(cursor->key());
      return false;
    }
    absl::StatusOr<ExpiryKey> entry = DecodeExpiryKey(cursor->key());
    if (!entry.ok()) continue;
    const uint64_t expires_unix_ms = entry->expires_unix_ms;
    if (expires_unix_ms > until_unix_ms) {
      next_unix_ms = expires_unix_ms;
      break;
    }
    due->push_back(*std::move(entry));
  }
  if (!cursor->status().ok()) return true;
  writer.first_unix_ms = std::min(remaining_unix_ms_, next_unix_ms);
  writer.is_guess = writer.first_unix_ms == end_unix_ms;
  return true;
}

uint64_t ExpirySearch::FirstExpiryUnixMs(const std::string& node_id) const {
  const auto it = writers_.find(node_id);
  return it == writers_.end() ? UINT64_MAX : it->second.first_unix_ms;
}

}  // namespace lamppost::kv
