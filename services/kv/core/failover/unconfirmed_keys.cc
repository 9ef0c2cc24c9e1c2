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
  // A replica need not track keys. It runs no commands, and if it becomes the primary, the commit of its new
  // epoch fsyncs all of its data.
  if (route.kind == Route::Kind::kTunnel) commit.keys.clear();
  if (commit.keys.empty()) commit.fsync = 0;
  if (std::exchange(route_version_, route.version) != route.version) {
    // When the replica confirms the new commit's position, it also has the earlier commits. Their own
    // positions are cleared, because positions can start lower in a new incarnation, and a higher old
    // position would then block all later commits.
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
