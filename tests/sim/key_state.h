// The model of docs/merging.md for one key, as a set of client operations. It shares no code with the merge
// in services/kv/core, so the checks can compare the two. It never forgets a base and never folds a sum.
//
// Plain values.
#ifndef LAMPPOST_TESTS_SIM_KEY_STATE_H_
#define LAMPPOST_TESTS_SIM_KEY_STATE_H_

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "services/kv/core/version.h"

namespace lamppost::sim {

// The effect of a client's write on one key.
struct Edit {
  enum class Kind { kPut, kDelete, kIncrement, kExpire };

  Kind kind = Kind::kPut;
  Timestamp timestamp;
  uint64_t number = 0;             // The position in the order of all edits.
  std::optional<kv::Value> value;  // Of a Put.
  int64_t delta = 0;
  bool sets_expiry = false;
  uint64_t expires_unix_ms = 0;  // 0: never.
  // A node that had the edit has replaced it with a base, or has seen it expire or lose to an expired value.
  mutable bool has_ended = false;

  bool IsBase() const { return kind == Kind::kPut || kind == Kind::kDelete; }
};

// A base, a generation, and the edits of that generation. The edits must outlive the state.
class KeyState {
 public:
  using Ptr = std::shared_ptr<const KeyState>;

  // Returns the state of a key that has never been written.
  static Ptr Initial();
  // Returns the state after the edit. An increment of an expired value needs NextGeneration first.
  Ptr After(const Edit* edit) const;
  Ptr NextGeneration() const;
  // Merges two states. Returns one of the arguments if it already is the result.
  static Ptr Join(const Ptr& a, const Ptr& b);

  // Whether the other state has a higher base, or the same base and a higher generation.
  bool IsBelow(const KeyState& other) const;
  // Returns the value, even if it has expired.
  std::optional<kv::Value> Value() const;
  // Returns the expiry in force; 0: never.
  uint64_t ExpiresUnixMs() const;
  bool IsExpired(uint64_t unix_ms) const { return ExpiresUnixMs() != 0 && ExpiresUnixMs() <= unix_ms; }
  // Returns the integer from which the increments count.
  int64_t Start() const;
  // Returns the highest timestamp of the base and the increments.
  Timestamp LastContentWrite() const;
  bool Contains(const Edit* edit) const;

  const Edit* base() const { return base_; }  // Null if the key has only been incremented.
  uint64_t generation() const { return generation_; }
  // In the order of their numbers. Includes the base in generation 0.
  const std::vector<const Edit*>& edits() const { return edits_; }

 private:
  const Edit* base_ = nullptr;
  uint64_t generation_ = 0;
  std::vector<const Edit*> edits_;
  std::vector<const Edit*> expiries_;  // The changes of the expiry that no later change has seen.
};

// For example "\"7\" until 1800000000700" or "no value".
std::string DescribeValue(const std::optional<kv::Value>& value, uint64_t expires_unix_ms);
// The same, followed by the base and the generation.
std::string ToString(const KeyState& state);

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_KEY_STATE_H_
