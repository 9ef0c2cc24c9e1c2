// An index of a history for the checks. It is built once, in O(n log n).
//
// Immutable and thread-safe. The history must outlive it.
#ifndef LAMPPOST_TESTS_HISTORY_HISTORY_INDEX_H_
#define LAMPPOST_TESTS_HISTORY_HISTORY_INDEX_H_

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "tests/history/history.h"

namespace lamppost::history {

inline bool IsSet(const Timestamp& version) {
  return version.counter != 0;
}

// Whether the item of an acknowledged write is certain to have the version of that write.
inline bool IsCertain(const Item& item) {
  return item.amendment != Amendment::kExpiry && item.amendment != Amendment::kFields;
}

// Whether the item of a write has the value that its version stores.
inline bool HasOwnValue(const Item& item) {
  return item.amendment == Amendment::kNone || item.amendment == Amendment::kRenewal;
}

// The effect of an acknowledged write on one key.
struct Effect {
  const Timestamp* version;
  const std::string* key;
  const Item* item;
  const Operation* operation;
};

class HistoryIndex {
 public:
  explicit HistoryIndex(const History& history);

  const History& history() const { return *history_; }
  // The effects of all acknowledged writes, by version and key.
  const std::vector<Effect>& effects() const { return effects_; }
  // Returns the effect of the acknowledged write with that version on the key, or null if there is none.
  const Effect* FindEffect(const Timestamp& version, const std::string& key) const;
  // Returns an acknowledged write with that version, or null if there is none.
  const Operation* FindWrite(const Timestamp& version) const;

  // Whether an attempt with an unknown result may have written the item: it was made at `node`, and had begun
  // by `by_us`.
  bool MayHaveHappened(const std::string& node, const Item& item, uint64_t by_us) const;
  // Whether amendments that had begun by `by_us` can explain the item's value under a version that no Put
  // has.
  bool MayBeAmended(const Item& item, uint64_t by_us) const;
  // Whether a write that may have removed this version of the key had begun by `by_us`: a deletion that may
  // be later than `version`, or any write with a TTL. Any deletion can remove an amended version.
  bool MayHaveBeenDeleted(const std::string& key, const Timestamp& version, uint64_t by_us) const;

  // Whether the acknowledged write may have been lost with a disk.
  bool IsExcused(const Operation& write) const;
  // Whether the timestamp may stand for two writes, one at each of these times. An old disk can reissue a
  // counter that had reached only clients (docs/internals/testing.md).
  bool MayBeReissued(const Timestamp& version, uint64_t one_us, uint64_t other_us) const;
  // Returns how often the node had lost its disk by that time.
  size_t LossesBefore(const std::string& node, uint64_t time_us) const;

 private:
  struct Attempt {
    const std::string* node;
    const Item* item;
    uint64_t start_us;
  };
  struct Deletes {
    // By start time, with the highest version so far.
    std::vector<std::pair<uint64_t, Timestamp>> acknowledged;
    std::optional<uint64_t> unknown_start_us;  // Of the earliest attempt with an unknown result.
  };

  // The writes of a key that may have taken effect, with the earliest start of each kind.
  struct Writes {
    uint64_t increment_us = UINT64_MAX;
    uint64_t fields_us = UINT64_MAX;
    uint64_t amendment_us = UINT64_MAX;
    std::map<std::string, uint64_t> put_us;  // By value.
  };

  void AddWrite(const Operation& operation);
  void AddAmendedKeys();
  void Sort();

  const History* history_;
  std::vector<Effect> effects_;
  std::vector<Attempt> attempts_;          // With an unknown result. By key, node, value, start.
  std::map<std::string, Writes> amended_;  // Only keys with amendments or expiries.
  std::map<std::string, Deletes> deletes_;
  std::map<std::string, std::vector<uint64_t>> losses_;  // By node: the times, ascending.
};

// For example "client 3's write of x at node A [1000..1200 us]".
std::string Describe(const Operation& operation, const std::string& key);

}  // namespace lamppost::history

#endif  // LAMPPOST_TESTS_HISTORY_HISTORY_INDEX_H_
