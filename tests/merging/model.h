// The rules of docs/merging.md for one key, without any code of the store.
//
// The model keeps every write for ever. It computes a node's value from the set of writes that the node has
// received, so the result cannot depend on their order, on tombstones or on their collection.
#ifndef LAMPPOST_TESTS_MERGING_MODEL_H_
#define LAMPPOST_TESTS_MERGING_MODEL_H_

#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "absl/strings/string_view.h"
#include "services/clock/clock.h"

namespace lamppost::merging {

enum class Type { kText, kMap, kSet };

// Sets, increments or deletes a field. The value of a set's member is empty.
struct FieldCommand {
  std::optional<std::string> value = {};
  std::optional<int64_t> delta = {};
};

struct Command {
  enum class Verb { kPut, kDelete, kIncrement, kExpire, kPersist, kChangeFields };

  std::string text;
  Verb verb = Verb::kPut;
  Type type = Type::kText;
  std::string value;                           // Of a Put.
  std::map<std::string, FieldCommand> fields;  // Also of a Put of a map or a set.
  int64_t delta = 0;
  std::optional<uint64_t> ttl_ms;
  bool if_no_expiry = false;
  std::optional<bool> if_exists;
};

// Reads a command as docs/merging.md writes it, such as "incr 1 --ttl 2s", "map put a 1" or "put {a=1}".
// REQUIRES: the text is valid.
Command ParseCommand(absl::string_view text);
// Reads "2s", "2 s" or "1h". REQUIRES: the text is valid.
uint64_t ParseDurationMs(absl::string_view text);

inline constexpr uint64_t kNever = UINT64_MAX;

// The result of a read.
struct Reading {
  std::optional<std::string> value;  // A map as "{a=1,b=2}", and a set as "{x,y}".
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

  // A value that the ledger must keep.
  struct Loser {
    std::string field;  // Empty: the value of the key. A losing map that includes the field keeps it, too.
    std::string value;
  };
  // Returns the losing Puts and values of fields that never expire and that no other write has seen.
  // REQUIRES: no two of them are equal.
  std::vector<Loser> UnseenLosers() const;
  // Returns the fields with a value or increments that the final map hides, and an empty name if it hides
  // members or a counter. Returns nothing if the key has ever had an expiry.
  std::set<std::string> HiddenFields() const;

 private:
  // What a write does to one field. With neither a value nor a sum, it is a deletion.
  struct FieldWrite {
    std::optional<std::string> value;
    std::optional<int64_t> sum;  // Of its node's increments.
    WriteSet counts_from = 0;    // The write of the value to which they add, if any.
    WriteSet replaces = 0;
  };
  struct Write {
    WriteSet seen = 0;
    Timestamp timestamp;
    Timestamp base;  // A base names itself. Counter 0: the key had never been written.
    int generation = 0;
    Type type = Type::kText;
    std::optional<std::string> value;  // Of a Put.
    std::map<std::string, FieldWrite> fields;
    std::optional<int64_t> delta;        // Of an increment.
    WriteSet continues = 0;              // Of an increment: the earlier ones of its node that still counted.
    std::optional<uint64_t> expires_ms;  // Of a Put, or a change of the expiry.
    bool creates = false;                // The key had no value, so the write ends its old expiry.
  };
  // The merge of some writes, whether or not it has expired. Each WriteSet has those that are not replaced.
  struct Merged {
    Timestamp base;
    int generation = 0;
    std::map<std::string, WriteSet> fields;
    WriteSet increments = 0;
    Type type = Type::kText;
    Reading content;
  };
  // What reads show of a field of a map.
  struct Shown {
    WriteSet top = 0;  // The highest value, if any.
    WriteSet writes = 0;
    std::optional<std::string> value;
  };

  Merged Merge(WriteSet known) const;
  void MergeFields(WriteSet writes, Merged* merged) const;
  void MergeCounter(WriteSet writes, Merged* merged) const;
  uint64_t MergeExpiry(WriteSet writes) const;
  Shown Show(const Merged& merged, const std::string& field) const;
  bool HasExpiry() const;  // In any write.
  WriteSet WritesOf(const Origin& origin) const;
  // Adds the command's changes of fields to `write`. Returns the reason of an error, or else the empty text.
  std::string ChangeFields(const Command& command, const Merged& before, Write* write) const;

  std::vector<Write> writes_;
};

}  // namespace lamppost::merging

#endif  // LAMPPOST_TESTS_MERGING_MODEL_H_
