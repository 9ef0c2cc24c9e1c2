#include "services/kv/core/failover/unconfirmed_keys.h"

#include <algorithm>
#include <utility>

namespace lamppost::kv {

std::vector<KeyHash> WrittenKeys(absl::Span<const KeyChange> changes) {
  std::vector<KeyHash> keys;
  for (const KeyChange& change : changes) {
    if (change.is_written) keys.push_back(HashOfKey(change.key));
  }
  return keys;
}

void UnconfirmedKeys::Add(Commit commit, const Route& route) {
  // A replica runs no commands, and fsyncs all of its data with the epoch that makes it the primary.
  if (route.kind == Route::Kind::kTunnel) commit.keys.clear();
  if (commit.keys.empty()) commit.fsync = 0;
  if (std::exchange(route_version_, route.version) != route.version) {
    // The new position covers the earlier commits, but can be lower than theirs after a new incarnation.
    for (Commit& earlier : commits_) earlier.position = 0;
    first_of_route_ = latest() + 1;
  } else if (commit.keys.empty()) {
    return;
  }
  commits_.push_back(std::move(commit));
  for (const KeyHash key : commits_.back().keys) numbers_[key] = latest();
}

void UnconfirmedKeys::Confirm(uint64_t fsynced, const Clearance& clearance) {
  for (; !commits_.empty(); commits_.pop_front()) {
    const Commit& commit = commits_.front();
    if (commit.fsync > fsynced || commit.position > clearance.confirmed) return;
    ++confirmed_;
    for (const KeyHash key : commit.keys) {
      const auto it = numbers_.find(key);
      if (it != numbers_.end() && it->second == confirmed_) numbers_.erase(it);
    }
  }
}

uint64_t UnconfirmedKeys::NumberFor(const KeySet& keys) const {
  if (keys.has_all()) return latest();
  uint64_t number = first_of_route_;
  for (const KeyHash key : keys.hashes()) {
    if (const auto it = numbers_.find(key); it != numbers_.end()) number = std::max(number, it->second);
  }
  return number;
}

}  // namespace lamppost::kv
