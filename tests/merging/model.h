// The rules of docs/merging.md for one key, without any code of the store.
//
// The model keeps every write for ever. It computes a node's value from the set of writes that the node has
// received, so the result cannot depend on their order, on tombstones or on their collection.
#ifndef LAMPPOST_TESTS_MERGING_MODEL_H_
#define LAMPPOST_TESTS_MERGING_MODEL_H_

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "absl/strings/string_view.h"
#include "services/clock/clock.h"

namespace lamppost::merging {

struct Command {
  enum class Verb { kPut, kDelete, kIncrement, kExpire, kPersist };

  std::string text;
  Verb verb = Verb::kPut;
  std::string value;
  int64_t delta = 0;
  std::optional<uint64_t> ttl_ms;
  bool if_no_expiry = false;
  std::optional<bool> if_exists;
};

// Reads a command as docs/merging.md writes it, such as "incr 1 --ttl 2s". REQUIRES: the text is valid.
Command ParseCommand(absl::string_view text);
// Reads "2s", "2 s" or "1h". REQUIRES: the text is valid.
uint64_t ParseDurationMs(absl::string_view text);

inline constexpr uint64_t kNever = UINT64_MAX;

// The result of a read.
struct Reading {
  std::optional<std::string> value;
  uint64_t expires_ms = kNever;

  friend bool operator==(const Reading& a, const Reading& b) {
    return a.value == b.value && a.expires_ms == b.expires_ms;
  }
};
std::string ToString(const Reading& reading);

// Bit i stands for the key's write number i.
using WriteSet = uint32_t;

class Model {
 public:
  static constexpr WriteSet kAllWrites = ~WriteSet{0};

  // Runs a command at a node that has received `known`, and adds the new write to `known`. `timestamp` is
  // that of the write, if there is one. Returns "written", "unchanged", the sum of an increment, or the
  // reason of an error.
  std::string Run(const Command& command, const Timestamp& timestamp, uint64_t wall_ms, WriteSet* known);
  Reading Read(WriteSet known, uint64_t wall_ms) const;

  // Whether each write was made with knowledge of all earlier ones. The ledger must be empty then.
  bool IsSequential() const;
  // Returns values that the ledger must keep: those of losing Puts that never expire and that no other write
  // has seen. REQUIRES: no two losing Puts have the same value.
  std::vector<std::string> UnseenLosers() const;

 private:
  struct Write {
    WriteSet seen = 0;
    Timestamp base;  // A base names itself. Counter 0: the key had never been written.
    int generation = 0;
    std::optional<std::string> value;    // Of a Put.
    std::optional<int64_t> delta;        // Of an increment.
    std::optional<uint64_t> expires_ms;  // Of a Put, or a change of the expiry.
  };
  // The merge of some writes, whether or not it has expired.
  struct Merged {
    Timestamp base;
    int generation = 0;
    Reading content;
  };

  Merged Merge(WriteSet known) const;

  std::vector<Write> writes_;
};

}  // namespace lamppost::merging

#endif  // LAMPPOST_TESTS_MERGING_MODEL_H_
