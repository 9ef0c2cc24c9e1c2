// The writes of one key in a small history, and the model's predictions for them.
//
// A node's value follows from the set of writes that the node has received, so a prediction cannot depend on
// their order, on tombstones or on their collection.
#ifndef LAMPPOST_TESTS_MERGING_HISTORY_H_
#define LAMPPOST_TESTS_MERGING_HISTORY_H_

#include <cstdint>
#include <set>
#include <string>
#include <vector>

#include "absl/strings/string_view.h"
#include "services/clock/clock.h"
#include "tests/model/model.h"

namespace lamppost::merging {

using model::Reading;

struct Command : model::Command {
  std::string text;
};

// Reads a command as docs/merging.md writes it, such as "incr 1 --ttl 2s", "map put a 1" or "put {a=1}".
// REQUIRES: the text is valid.
Command ParseCommand(absl::string_view text);
// Reads "2s", "2 s" or "1h". REQUIRES: the text is valid.
uint64_t ParseDurationMs(absl::string_view text);

// Bit i stands for the key's write number i.
using WriteSet = uint32_t;

class History {
 public:
  static constexpr WriteSet kAllWrites = ~WriteSet{0};

  History() = default;
  History(const History&) = delete;

  // Runs a command at a node that has received `known`, and adds the new write to `known`. `timestamp` is
  // that of the write, if there is one. Returns "written", "unchanged", the sum of an increment, or the
  // reason of an error.
  std::string Run(const Command& command, const Timestamp& timestamp, uint64_t wall_ms, WriteSet* known);
  Reading Read(WriteSet known, uint64_t wall_ms) const;

  // Whether each write was made with knowledge of all earlier ones. The ledger must be empty then.
  bool IsSequential() const;

  // A value that the ledger must keep.
  struct Loser {
    std::string field;  // Empty: the value of the key. A losing map that includes the field keeps it, too.
    std::string value;
  };
  // Returns the losing Puts, renewals and values of fields that never expire and that no other write has
  // seen. REQUIRES: no two values of fields are equal.
  std::vector<Loser> UnseenLosers() const;
  // Returns the hidden fields of the final state, or nothing if the key has ever had an expiry.
  std::set<std::string> HiddenFields() const;

 private:
  struct Write {
    WriteSet seen = 0;
    model::KeyState::Ptr state;  // At its node, after the write.
  };

  model::KeyState::Ptr StateOf(WriteSet known) const;
  bool HasExpiry() const;  // In any write.

  model::EditLog edits_;  // One for each write.
  std::vector<Write> writes_;
};

}  // namespace lamppost::merging

#endif  // LAMPPOST_TESTS_MERGING_HISTORY_H_
