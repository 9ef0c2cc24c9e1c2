// The keys that clients WATCH (https://redis.io/docs/latest/develop/using-commands/transactions/).
//
// WATCH and its EXEC both run on the driver's thread, which also announces each change. So a watch is broken
// by exactly the changes between the two, whether they are committed or not, and whichever node has written
// them. A change costs one lookup, however many clients watch the key.
//
// Belongs to the driver's thread, except where noted.
#ifndef LAMPPOST_SERVICES_KV_REDIS_COMMANDS_WATCHED_KEYS_H_
#define LAMPPOST_SERVICES_KV_REDIS_COMMANDS_WATCHED_KEYS_H_

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <string>
#include <vector>

#include "absl/container/btree_map.h"
#include "absl/synchronization/mutex.h"
#include "absl/types/span.h"
#include "services/kv/core/store/transaction.h"
#include "services/kv/core/value/key_changes.h"

namespace lamppost::kv::redis {

class WatchedKeys {
 public:
  class Watch;

  // The approximate memory of a watched key, besides its name.
  static constexpr size_t kBytesForAKey = 160;

  void Mark(absl::Span<const KeyChange> changes);
  // Forgets up to this many keys of destroyed watches. Returns whether others remain.
  bool Collect(size_t keys_max) ABSL_LOCKS_EXCLUDED(mutex_);

 private:
  // The latest changes of a key. Each change has a number, which changes_ counts.
  struct Marks {
    size_t watches = 0;
    uint64_t modified_change = 0;
    uint64_t expired_change = 0;
    uint64_t expired_unix_ms = 0;
  };
  using MarksByKey = std::map<std::string, Marks, std::less<>>;
  struct Beginning {
    uint64_t change;
    uint64_t unix_ms;
  };
  using Keys = absl::btree_map<MarksByKey::value_type*, Beginning>;

  MarksByKey marks_;
  uint64_t changes_ = 0;
  absl::Mutex mutex_;
  // Of destroyed watches. Bounded, because each new key collects two of them.
  std::vector<Keys> ended_ ABSL_GUARDED_BY(mutex_);
};

// The keys of one client until its next EXEC.
class WatchedKeys::Watch {
 public:
  // These four may run on any thread. `all` must outlive the watch.
  explicit Watch(WatchedKeys* all) : all_(all) {}
  ~Watch();
  // Call it for each WATCH when it arrives. If that command then fails or never runs, the watch stays broken.
  void BeginCommand() { ++open_commands_; }
  size_t bytes() const { return bytes_; }

  // Reads nothing. Has no effect for a key that is watched already.
  void Add(std::string key, uint64_t now_unix_ms);
  // Call it when a WATCH has added all of its keys.
  void EndCommand() { --open_commands_; }
  // Whether a key has changed or expired since it was added. The transaction must not have written anything.
  bool IsBroken(Transaction* transaction) const;

 private:
  WatchedKeys* const all_;
  Keys keys_;
  std::atomic<size_t> open_commands_{0};
  std::atomic<size_t> bytes_{0};
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_COMMANDS_WATCHED_KEYS_H_
