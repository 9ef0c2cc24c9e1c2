// The keys that a command has read or written. On a pair, the command's reply waits until the replica has
// confirmed all earlier writes of these keys.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_KEY_SET_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_KEY_SET_H_

#include <algorithm>
#include <cstddef>
#include <functional>
#include <string_view>

#include "absl/container/inlined_vector.h"
#include "absl/strings/string_view.h"
#include "absl/types/span.h"

namespace lamppost::kv {

// The hash is valid only within one process. A collision merely makes a reply wait for the write of another
// key.
using KeyHash = size_t;

inline KeyHash HashOfKey(absl::string_view key) {
  return std::hash<std::string_view>()({key.data(), key.size()});
}

class KeySet {
 public:
  // Beyond this many keys, the set behaves as if it contained all keys.
  static constexpr size_t kKeysMax = 16'384;

  void Add(absl::string_view key) {
    if (hashes_.size() == kKeysMax) AddAll();
    if (has_all_) return;
    const KeyHash hash = HashOfKey(key);
    if (hashes_.empty() || hashes_.back() != hash) hashes_.push_back(hash);
  }
  // Makes the set contain all keys, as for a command that lists or counts keys.
  void AddAll() {
    has_all_ = true;
    hashes_.clear();
  }

  // Removes duplicates, so that the set does not keep growing when a command runs repeatedly.
  void RemoveRepetitions() {
    std::sort(hashes_.begin(), hashes_.end());
    hashes_.erase(std::unique(hashes_.begin(), hashes_.end()), hashes_.end());
  }

  bool has_all() const { return has_all_; }
  // May have repetitions. Empty if the set has all keys.
  absl::Span<const KeyHash> hashes() const { return hashes_; }

 private:
  absl::InlinedVector<KeyHash, 2> hashes_;
  bool has_all_ = false;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_KEY_SET_H_
