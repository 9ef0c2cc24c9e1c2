// Counters whose concurrent increments add up. docs/counters.md explains the rules for users.
//
// A counter is a state-based PN-counter (M. Shapiro et al., "Conflict-free Replicated Data Types", SSS 2011)
// inside an ordinary version: Version::value is the sum in decimal digits, and Version::counter_state holds
// the parts. A version accounts for every increment that its causal context covers. So it replaces the
// versions that its writer knew as usual, and only concurrent versions need MergeCounters.
//
// Pure and thread-safe. The field `counter` of a Timestamp is a Lamport counter, as everywhere.
#ifndef LAMPPOST_SERVICES_KV_CORE_COUNTER_H_
#define LAMPPOST_SERVICES_KV_CORE_COUNTER_H_

#include <cstdint>
#include <map>
#include <optional>
#include <string>

#include "absl/functional/function_ref.h"
#include "absl/numeric/int128.h"
#include "absl/status/statusor.h"
#include "services/kv/core/messages.h"
#include "services/kv/core/version.h"

namespace lamppost::kv {

// A timestamp with the Lamport counter 0 stands for "none".
struct CounterState {
  // The increments of one incarnation since the base. Only that incarnation changes it.
  struct Part {
    uint64_t first = 0;  // The Lamport counters of its first and its latest increment.
    uint64_t last = 0;
    absl::int128 sum = 0;  // Can exceed 64 bits if other nodes count in the opposite direction.
  };
  // Whether the incarnation is finished, and all members have its increments up to this Lamport counter.
  using IsFinished = absl::FunctionRef<bool(const Timestamp& last)>;

  // The Put or Delete from which the counter counts; none if the key had no version. With `has_expired`, the
  // base is the expiry that this write has set. The tombstone of an expired Put names itself instead.
  Timestamp base;
  bool has_expired = false;
  std::optional<int64_t> start;  // The base's value, if it is an integer.
  Timestamp expiry_set_by;       // The latest write that has set Version::expires_unix_ms.
  std::map<Origin, Part> parts;
  std::map<std::string, absl::int128> folded;  // The sums of finished incarnations, by node id.
  Timestamp folded_at;                         // The increment that has last changed `folded`.

  bool HasIncrements() const { return !parts.empty() || !folded.empty(); }
  absl::int128 Sum() const;
  // Returns the sum, or the nearest 64-bit integer.
  int64_t ClampedSum() const;

  // Adds the increment with this timestamp, and folds the parts of finished incarnations.
  void Add(const Timestamp& timestamp, int64_t delta, IsFinished is_finished);
  // Returns the state after the expiry.
  CounterState Expired() const;
};

// Returns the integer of a text in its shortest decimal form, such as "-12"; otherwise nothing.
std::optional<int64_t> IntegerOf(const Value& value);
std::string ToDecimal(absl::int128 number);

// docs/on-disk-format.md specifies the bytes.
std::string EncodeCounterState(const CounterState& state);
// Whether Version::counter_state is empty, or can be decoded and names no later writes than the version.
bool HasValidCounterState(const Version& version);
// Returns the state of a valid version. A Put or Delete is a base without increments.
CounterState CounterStateOf(const Version& version);

// Whether a node has written the valid version by itself, as the result of MergeCounters.
bool IsMerge(const Version& version);

// UNAVAILABLE (SESSION_AHEAD) if the proposal has increments and the version vector does not cover its
// session. The increments could then count from a base that the client has already replaced.
absl::Status CheckSessionOfIncrements(const Proposal& proposal, const VersionVector& version_vector);
// Returns the state to which `delta` may be added. current: the key's version, or null. FAILED_PRECONDITION
// (VALUE_NOT_INTEGER), OUT_OF_RANGE (COUNTER_OVERFLOW).
absl::StatusOr<CounterState> PrepareIncrement(const std::string& key, const Version* current, int64_t delta,
                                              uint64_t now_unix_ms);

// Merges two valid, concurrent versions of a key. Commutative. Returns the write that stores the result, or
// nothing if the version with the higher timestamp already is the result. The causal context of that write
// must cover both versions. Calls on_loss for a version that has lost writes which the other did not know.
std::optional<Operation> MergeCounters(
    const std::string& key, const Version& a, const Version& b,
    absl::FunctionRef<void(const Version& winner, const Version& loser)> on_loss);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_COUNTER_H_
