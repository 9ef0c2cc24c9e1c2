// The writes of one key in a small history, and the model's predictions for them.
//
// The model never removes an expired value, a dead element or a tombstone. So a result of the store cannot
// depend on when its nodes do that.
#ifndef LAMPPOST_TESTS_MERGING_HISTORY_H_
#define LAMPPOST_TESTS_MERGING_HISTORY_H_

#include <cstdint>
#include <functional>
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

// Reads a command as docs/reference/merging.md writes it, such as "incr 1 --ttl 2s", "map put a 1" or "put
// {a=1}". REQUIRES: the text is valid.
Command ParseCommand(absl::string_view text);
// Reads "2s", "2 s" or "1h". REQUIRES: the text is valid.
uint64_t ParseDurationMs(absl::string_view text);

using State = model::KeyState::Ptr;

class History {
 public:
  History() = default;
  History(const History&) = delete;

  // Runs a command at a node, and changes its state. The timestamp of the event is that of the write, if
  // there is one. Returns "written", "unchanged", the sum of an increment, or the reason of an error.
  std::string Run(const Command& command, const model::Event& event, State* state);

  // Expiries and conflicting types make a result depend on which writes meet first, and when. Unless the
  // state is accepted, replaces it with another result of the same writes up to this time that is.
  using Predicate = std::function<bool(const State&)>;
  void Regroup(uint64_t unix_ms, const Predicate& is_accepted, State* state);

  // Whether each write was made with knowledge of all earlier ones. The ledger must be empty then.
  bool IsSequential() const;

  // A value that the ledger must keep.
  struct Loser {
    std::string field;  // Empty: the value of the key. An entry for the whole map stands for its fields, too.
    std::string value;
  };
  // Returns the losing Puts, renewals and values of fields that never expire and that no other write has
  // seen. REQUIRES: no two values of fields are equal.
  std::vector<Loser> UnseenLosers(const model::KeyState& last) const;

 private:
  struct Write {
    const model::Edit* edit;  // Of the key.
    kv::MapChange fields;
    kv::VersionVector received;
    State state;  // At its node, after the write.
  };

  bool HasExpiry() const;  // In any write.

  model::EditLog edits_;
  std::vector<Write> writes_;
  uint64_t merges_ = 0;  // Gives each merge of Regroup an origin of its own.
};

}  // namespace lamppost::merging

#endif  // LAMPPOST_TESTS_MERGING_HISTORY_H_
