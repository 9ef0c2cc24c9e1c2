// The model of docs/merging.md for one key, as a set of client operations. It shares no code with the merge
// in services/kv/core, so the checks can compare the two. It never forgets a base and never folds a sum.
//
// Plain values.
#ifndef LAMPPOST_TESTS_SIM_KEY_STATE_H_
#define LAMPPOST_TESTS_SIM_KEY_STATE_H_

#include <cstdint>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "services/kv/core/value/version.h"

namespace lamppost::sim {

struct Edit;

// The effect of a client's write on one field. With neither a value nor a delta, it is a deletion.
struct FieldEdit {
  std::string field;
  std::optional<kv::Value> value = {};  // Empty for a member of a set.
  std::optional<int64_t> delta = {};
  // KeyState::After sets the next three.
  const Edit* edit = nullptr;
  int64_t sum = 0;                         // Of an increment: with the earlier ones of its origin.
  const FieldEdit* counts_from = nullptr;  // Of an increment: the value that its node showed.
  // A node that had it has replaced it, or has seen it lose in a way that needs no entry in the ledger.
  mutable bool has_ended = false;

  bool IsDeletion() const { return !value && !delta; }
};

// The effect of a client's write on one key.
struct Edit {
  enum class Kind { kPut, kDelete, kIncrement, kExpire, kFields };

  Kind kind = Kind::kPut;
  Timestamp timestamp;
  uint64_t number = 0;             // The position in the order of all edits.
  std::optional<kv::Value> value;  // Of a Put.
  int64_t delta = 0;
  const Edit* first_increment = nullptr;  // Of its origin's sum. KeyState::After sets it.
  std::vector<FieldEdit> fields;          // Also of a Put of a map or a set.
  bool is_set = false;
  bool sets_expiry = false;
  uint64_t expires_unix_ms = 0;  // 0: never.
  // A node that had the edit has replaced it, or has seen it expire or lose to an expired value.
  mutable bool has_ended = false;

  bool IsBase() const { return kind == Kind::kPut || kind == Kind::kDelete; }
};

// A base, a generation, and the edits of that generation. The edits must outlive the state.
class KeyState {
 public:
  using Ptr = std::shared_ptr<const KeyState>;
  using FieldEdits = std::vector<const FieldEdit*>;

  // Returns the state of a key that has never been written.
  static Ptr Initial();
  // Returns the state after the edit, and completes the edit. An increment or a change of fields of an
  // expired value needs NextGeneration first.
  Ptr After(Edit* edit) const;
  Ptr NextGeneration() const;
  // Returns the state of the tombstone that replaces this expired value.
  Ptr Removed() const;
  // Merges two states. Returns one of the arguments if it already is the result.
  static Ptr Join(const Ptr& a, const Ptr& b);

  // Whether the other state has a higher base, or the same base and a higher generation.
  bool IsBelow(const KeyState& other) const;
  // Returns the value, even if it has expired. A map without fields is no value.
  const std::optional<kv::Value>& Value() const { return value_; }
  std::optional<kv::Value> ValueOf(const std::string& field) const;
  // Returns the expiry in force; 0: never.
  uint64_t ExpiresUnixMs() const;
  bool IsExpired(uint64_t unix_ms) const { return ExpiresUnixMs() != 0 && ExpiresUnixMs() <= unix_ms; }
  // Returns the integer from which the increments count.
  int64_t Start() const;
  // Returns the highest timestamp of the base, the increments and the changes of fields.
  Timestamp LastContentWrite() const;
  bool Contains(const Edit* edit) const;
  bool HasChangedFields() const;
  // Whether the increment or the edit of a field is part of the value.
  bool Shows(const Edit* increment) const;
  bool Shows(const FieldEdit* edit) const;

  const Edit* base() const { return base_; }  // Null if the key has only been amended.
  uint64_t generation() const { return generation_; }
  // In the order of their numbers. Includes the base in generation 0.
  const std::vector<const Edit*>& edits() const { return edits_; }
  // The values, members and increments that no later edit has replaced, whether shown or hidden.
  const FieldEdits& fields() const { return fields_; }

 private:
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

// For example "\"7\" until 1800000000700" or "no value".
std::string DescribeValue(const std::optional<kv::Value>& value, uint64_t expires_unix_ms);
// The same, followed by the base and the generation.
std::string ToString(const KeyState& state);

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_KEY_STATE_H_
