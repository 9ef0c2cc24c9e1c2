#include "services/kv/redis/commands/watched_keys.h"

#include <algorithm>
#include <utility>

namespace lamppost::kv::redis {

void WatchedKeys::Mark(absl::Span<const KeyChange> changes) {
  if (marks_.empty()) return;
  for (const KeyChange& change : changes) {
    const auto found = marks_.find(change.key);
    if (found == marks_.end()) continue;
    Marks& marks = found->second;
    ++changes_;
    if (change.is_modified) marks.modified_change = changes_;
    if (change.expired_unix_ms == 0) continue;
    marks.expired_change = changes_;
    marks.expired_unix_ms = change.expired_unix_ms;
  }
}

bool WatchedKeys::Collect(size_t keys_max) {
  absl::MutexLock lock(&mutex_);
  for (; keys_max > 0 && !ended_.empty(); --keys_max) {
    Keys& keys = ended_.back();
    auto& [key, marks] = *keys.begin()->first;
    if (--marks.watches == 0) marks_.erase(marks_.find(key));
    keys.erase(keys.begin());
    if (keys.empty()) ended_.pop_back();
  }
  return !ended_.empty();
}

WatchedKeys::Watch::~Watch() {
  absl::MutexLock lock(&all_->mutex_);
  if (!keys_.empty()) all_->ended_.push_back(std::move(keys_));
}

void WatchedKeys::Watch::Add(std::string key, uint64_t now_unix_ms) {
  all_->Collect(/*keys_max=*/2);
  MarksByKey::value_type& entry = *all_->marks_.try_emplace(std::move(key)).first;
  if (!keys_.try_emplace(&entry, Beginning{all_->changes_, now_unix_ms}).second) return;
  ++entry.second.watches;
  bytes_ += kBytesForAKey + entry.first.size();
}

// A value stays in the store for a while after its expiry:
//
// | it expires       | it is removed    | the watch is broken, because     |
// | before the WATCH | at any time      | (it is not: the key was absent)  |
// | after the WATCH  | before the EXEC  | the key is marked as expired     |
// | after the WATCH  | later            | the transaction finds the value  |
bool WatchedKeys::Watch::IsBroken(Transaction* transaction) const {
  if (open_commands_ > 0) return true;
  return std::any_of(keys_.begin(), keys_.end(), [&](const auto& watched) {
    const auto& [key, marks] = *watched.first;
    const Beginning& since = watched.second;
    // The lookup comes first, because it lets the reply wait for the key's unconfirmed writes.
    return transaction->HasExpiredSince(key, since.unix_ms) || marks.modified_change > since.change ||
           (marks.expired_change > since.change && marks.expired_unix_ms > since.unix_ms);
  });
}

}  // namespace lamppost::kv::redis
