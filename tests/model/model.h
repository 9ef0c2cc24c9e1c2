// The rules of docs/merging.md for one key: the effect of a command, the result of a merge, and the losses
// that the conflict ledger keeps. tests/merging, the simulator and the long run compare the store with it.
//
// The model takes only the representation of values from the store, and none of the code that merges. It
// keeps the clients' writes themselves, so it never forgets a base and never folds a sum.
//
// Times are milliseconds since 1970 on a node's wall clock. States that share an EditLog belong to one
// thread.
#ifndef LAMPPOST_TESTS_MODEL_MODEL_H_
#define LAMPPOST_TESTS_MODEL_MODEL_H_

#include <cstdint>
#include <deque>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "services/clock/clock.h"
#include "services/kv/core/value/map_value.h"
#include "services/kv/core/value/version.h"

namespace lamppost::model {

// A value of a key or a field, with its expiry.
struct Reading {
  std::optional<kv::Value> value = {};
  uint64_t expires_unix_ms = 0;  // 0: never.

  bool IsExpired(uint64_t unix_ms) const { return expires_unix_ms != 0 && expires_unix_ms <= unix_ms; }
  // Returns the result of a read at this time.
  Reading At(uint64_t unix_ms) const { return value && !IsExpired(unix_ms) ? *this : Reading(); }
  friend bool operator==(const Reading&, const Reading&) = default;
};

enum class Verb { kPut, kDelete, kIncrement, kExpire, kChangeFields };

// A client's request to write one key.
struct Command {
  Verb verb = Verb::kDelete;
  kv::Value value = {};    // Of kPut.
  int64_t delta = 0;       // Of kIncrement.
  kv::MapChange map = {};  // Of kChangeFields.
  // Without one of the next two, kPut and kExpire remove the expiry, and the other verbs keep it.
  std::optional<uint64_t> ttl_ms = {};
  uint64_t expires_unix_ms = 0;
  bool if_no_expiry = false;  // An existing expiry stays.
  bool may_renew = false;     // Of kPut: it is a SET of the Redis port.
  std::optional<bool> if_exists = {};
  std::optional<Timestamp> if_version = {};
};

// A node writes a command if it passes these three functions. `visible` is the result of a read at that node,
// and `version` is the version of that value.
bool MeetsConditions(const Command& command, const Reading& visible, const Timestamp& version);
// Returns the reason of the error if the command does not fit the value, or else null.
const char* TypeErrorOf(const Command& command, const Reading& visible);
bool HasEffect(const Command& command, const Reading& visible);

// The circumstances in which a node writes a command.
struct Event {
  Timestamp timestamp;
  uint64_t unix_ms = 0;
  // The node stores no value. If the key's state has one, it has expired, even if this node's clock
  // disagrees.
  bool finds_no_value = false;
};

struct Edit;

// The effect of a client's write on one field. With neither a value nor a delta, it is a deletion.
struct FieldEdit {
  std::string field;
  std::optional<kv::Value> value = {};  // Empty for a member of a set.
  std::optional<int64_t> delta = {};
  const Edit* edit = nullptr;
  int64_t sum = 0;                         // Of an increment: with the earlier ones of its origin.
  const FieldEdit* counts_from = nullptr;  // Of an increment: the value that its node showed.
  // A node that had it has replaced it, or has seen it lose in a way that needs no entry in the ledger.
  mutable bool has_ended = false;

  bool IsDeletion() const { return !value && !delta; }
};

// The effect of a client's write on one key.
struct Edit {
  Verb verb = Verb::kPut;  // Can differ from the verb of the command.
  Timestamp timestamp;
  uint64_t number = 0;             // The position in the order of all edits.
  std::optional<kv::Value> value;  // Of a Put or a renewal.
  int64_t delta = 0;
  const Edit* first_increment = nullptr;  // Of its origin's sum.
  std::vector<FieldEdit> fields;          // Also of a Put of a map or a set.
  bool is_set = false;
  bool sets_expiry = false;
  uint64_t expires_unix_ms = 0;  // 0: never.
  // A node that had the edit has replaced it, or has seen it expire or lose to an expired value.
  mutable bool has_ended = false;

  bool IsRenewal() const { return verb == Verb::kExpire && value; }
  bool IsBase() const { return verb == Verb::kPut || verb == Verb::kDelete; }
};

// Owns the edits of any number of keys, and must outlive their states.
using EditLog = std::deque<Edit>;

// A base, a generation, and the edits of that generation. Immutable.
//
// After, Removed and Receive stand for steps of a node, so they also set `has_ended` of the edits that the
// ledger need not keep any more.
class KeyState {
 public:
  using Ptr = std::shared_ptr<const KeyState>;
  using FieldEdits = std::vector<const FieldEdit*>;

  // Returns the state of a key that has never been written.
  static Ptr Initial();
  // Appends the command's edit to the log, and returns the state after it. Does not check the command.
  Ptr After(const Command& command, const Event& event, EditLog* log) const;
  // Returns the state of the tombstone that replaces this expired value.
  Ptr Removed() const;
  // Merges two states. Returns one of the arguments if it already is the result.
  static Ptr Join(const Ptr& a, const Ptr& b);
  // As Join, for two versions that meet at a node at this time.
  static Ptr Receive(const Ptr& held, const Ptr& received, uint64_t unix_ms);

  // Whether the other state has a higher base, or the same base and a higher generation.
  bool IsBelow(const KeyState& other) const;
  // Returns the value, even if it has expired. A map without fields is no value.
  const std::optional<kv::Value>& Value() const { return value_; }
  std::optional<kv::Value> ValueOf(const std::string& field) const;
  // Returns the expiry in force; 0: never.
  uint64_t ExpiresUnixMs() const;
  bool IsExpired(uint64_t unix_ms) const { return Reading{{}, ExpiresUnixMs()}.IsExpired(unix_ms); }
  Reading Content() const { return {value_, ExpiresUnixMs()}; }
  // Returns the counter's value if exactly these increments of its generation count.
  int64_t SumWith(const std::vector<const Edit*>& increments) const;
  // Returns the highest timestamp of the base, the renewals, the increments and the changes of fields.
  Timestamp LastContentWrite() const;
  bool Contains(const Edit* edit) const;
  bool HasChangedFields() const;
  // Whether the increment or the edit of a field is part of the value.
  bool Shows(const Edit* increment) const;
  bool Shows(const FieldEdit* edit) const;
  // Returns the fields with a hidden value or hidden increments, and an empty name if the value hides members
  // or a counter.
  std::set<std::string> HiddenFields() const;

  const Edit* base() const { return base_; }  // Null if the key has only been amended.
  uint64_t generation() const { return generation_; }
  // In the order of their numbers. Includes the base in generation 0.
  const std::vector<const Edit*>& edits() const { return edits_; }
  // The values, members and increments that no later edit has replaced, whether shown or hidden.
  const FieldEdits& fields() const { return fields_; }

 private:
  KeyState NextGeneration() const;
  Ptr With(Edit* edit) const;
  const Edit* FirstIncrementOf(const Edit* increment) const;
  void ChangeFields(Edit* edit);
  void ChangeField(FieldEdit* edit);
  // Returns the fields of this state that remain in a merge with the other one.
  FieldEdits FieldsLeftBy(const KeyState& other) const;
  bool DeletesFieldsOf(const KeyState& other) const;
  bool Counts(const Edit* increment) const;
  bool IsSet() const;
  const FieldEdit* HighestValue(const std::string& field) const;
  std::optional<kv::Value> ComputeValue() const;

  const Edit* base_ = nullptr;
  uint64_t generation_ = 0;
  std::vector<const Edit*> edits_;
  std::vector<const Edit*> expiries_;  // The changes of the expiry that no later change has seen.
  FieldEdits fields_;
  std::set<const Edit*> removed_sums_;  // The first increments of the sums that a change of fields has seen.
  bool is_removed_ = false;
  std::optional<kv::Value> value_;
};

// The conflict ledger. A write that has lost needs an entry, unless it has ended or its loss is harmless.

// Whether the edit no longer counts in `last`. `written` is the state after the edit. Changes of fields lose
// one by one, so the first function is false for them.
bool HasLost(const Edit& edit, const KeyState& written, const KeyState& last);
bool HasLost(const FieldEdit& edit, const KeyState& last);
// Returns the edits of the loser that justify an entry if the writer of the winner did not know one of them.
std::vector<const Edit*> EditsAtStake(const KeyState& loser, const KeyState& winner, bool loses_to_value);
// Returns the time by which an entry must end because of its two values; 0: none.
uint64_t EntryExpiresUnixMs(const Reading& loser, const Reading& winner);

// The next three return why the ledger must not have an entry for a loss, or else null.
const char* WhyHarmless(const Reading& loser, const Reading& winner, uint64_t unix_ms);
// `lost` is the entry's loser. The lists have the states that its loser and its winner may stand for.
// REQUIRES: neither list is empty.
const char* WhyKeyCannotLose(const Reading& lost, const std::vector<KeyState::Ptr>& losers,
                             const std::vector<KeyState::Ptr>& winners, uint64_t unix_ms);
// states: those of all versions of the key.
const char* WhyFieldCannotLose(const std::string& field, const Reading& loser, const Reading& winner,
                               const std::vector<KeyState::Ptr>& states);

// For example "\"7\" until 1800000000700" or "no value".
std::string ToString(const Reading& reading);
// The same, followed by the base and the generation.
std::string ToString(const KeyState& state);

}  // namespace lamppost::model

#endif  // LAMPPOST_TESTS_MODEL_MODEL_H_
