// What the clients of a cluster did and observed. The simulator and the tests with real processes record the
// same history, and the same checks judge it.
//
// Plain values; not thread-safe.
#ifndef LAMPPOST_TESTS_HISTORY_HISTORY_H_
#define LAMPPOST_TESTS_HISTORY_HISTORY_H_

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "services/clock/clock.h"
#include "services/kv/core/value/version.h"

namespace lamppost::history {

// How a write changes the value that its key has at the node. Nodes merge amendments in versions of their
// own.
enum class Amendment {
  kNone,     // It is a Put or Delete.
  kRenewal,  // A Put that only changes the expiry if the key already has its value.
  kIncrement,
  kExpiry,  // It changes the expiry. It may also delete the key, or have no effect.
  kFields,  // It changes fields, or restores a loser. The key may then have any value, or none.
};

// A key and its value. Without a value, the key was deleted or absent.
struct Item {
  std::string key;
  std::optional<std::string> value;
  // Of a read: the version of the value, or of the tombstone if the node reported it. Not set for other
  // absent keys and for writes.
  Timestamp version;
  bool expires = false;                    // Of a write: the value has a TTL.
  Amendment amendment = Amendment::kNone;  // Of a write. `value` only describes it, except for kRenewal.
};

enum class Kind { kWrite, kRead };

// What the client knows about an attempt when it ends.
enum class Outcome {
  kOk,
  kFailed,   // It had no effect.
  kUnknown,  // It may have taken effect, for example because there was no answer.
};

// One attempt of a client at one node. A retry is another attempt with the same request id.
struct Operation {
  Kind kind = Kind::kRead;
  uint64_t client = 0;
  std::string node;       // The id of the node that has run it. Empty: either node of a pair may have.
  uint64_t start_us = 0;  // All operations use the same clock.
  uint64_t end_us = 0;
  std::vector<Item> items;    // The items to write, or the result of the read.
  std::string request_id;     // Of a write; may be empty.
  kv::VersionVector session;  // As sent with the request; empty: none.
  Outcome outcome = Outcome::kUnknown;
  std::string error;             // The reason of the error, if any.
  Timestamp version;             // Of an acknowledged write.
  bool replayed = false;         // The answer repeats that of an earlier attempt.
  bool may_share_event = false;  // A write of the Redis port.
};

// A node has lost its disk, or its disk was replaced by an older copy. Acknowledged writes that were only on
// this disk are lost, which is not a violation. `kept` covers all writes on the remaining disks.
struct DiskLoss {
  std::string node;
  uint64_t at_us = 0;
  kv::VersionVector kept;
};

// The live keys of one node at the end, after all nodes have converged.
using Contents = std::map<std::string, Item>;

struct History {
  std::vector<Operation> operations;  // In the order in which they ended.
  std::vector<DiskLoss> disk_losses;
  std::map<std::string, Contents> final_contents;  // By node id.
};

// A violated invariant, such as "I5", with a description.
struct Violation {
  std::string invariant;
  std::string what;
};

}  // namespace lamppost::history

#endif  // LAMPPOST_TESTS_HISTORY_HISTORY_H_
