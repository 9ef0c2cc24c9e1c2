// The increments of a counter (amendments.h).
//
// A state-based PN-counter, which is a CRDT (M. Shapiro et al., "Conflict-free Replicated Data Types", SSS
// 2011). Each incarnation of a node adds only to its own *part*. So that restarts do not make the state grow,
// the parts of finished incarnations are *folded*: added to one sum for each node id, and removed. The total,
// in decimal digits, is the value of the version that holds the counter.
//
// Pure and thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_VALUE_INCREMENTS_H_
#define LAMPPOST_SERVICES_KV_CORE_VALUE_INCREMENTS_H_

#include <cstdint>
#include <map>
#include <optional>
#include <string>

#include "absl/functional/function_ref.h"
#include "absl/numeric/int128.h"
#include "absl/status/status.h"
#include "services/kv/core/value/version.h"
#include "services/storage/coding.h"

namespace lamppost::kv {

struct Increments {
  // The increments of one incarnation. Only that incarnation changes it.
  struct Part {
    uint64_t first = 0;  // The Lamport counters of its first and its latest increment.
    uint64_t last = 0;
    absl::int128 sum = 0;  // Can exceed 64 bits if other nodes count in the opposite direction.
  };
  // Tells whether a part may be folded: its incarnation writes no more, and all members have its increments
  // up to `last`.
  using IsFinished = absl::FunctionRef<bool(const Timestamp& last)>;

  std::optional<int64_t> start;  // The base's value, if it is an integer and has not expired.
  std::map<Origin, Part> parts;
  std::map<std::string, absl::int128> folded;  // The sums of finished incarnations, by node id.
  Timestamp folded_at;  // The latest increment that changed `folded`. Its counter is 0 if there is none.

  bool Any() const { return !parts.empty() || !folded.empty(); }
  absl::int128 Sum() const;

  // Adds the increment with this timestamp, and folds the parts of finished incarnations.
  void Add(const Timestamp& timestamp, int64_t delta, IsFinished is_finished);
};

// Returns the integer if the value is text in canonical decimal form, such as "-12". Otherwise returns
// nothing.
std::optional<int64_t> IntegerOf(const Value& value);
std::string ToDecimal(absl::int128 number);
// Adds with wraparound, so that a forged sum cannot cause undefined behaviour. A real sum would need 2^64
// increments to overflow.
absl::int128 Plus(absl::int128 a, absl::int128 b);
// Returns the nearest 64-bit integer.
int64_t ClampTo64Bits(absl::int128 number);
// Encode and decode a sum within a record.
void PutSum(absl::int128 sum, std::string* out);
absl::int128 GetSum(Decoder* decoder);

// Checks that `delta` may be added to the state. `place` names the key or field in errors. `value` is its
// current value, or null. Fails with FAILED_PRECONDITION (VALUE_NOT_INTEGER, WRONG_TYPE) or OUT_OF_RANGE
// (COUNTER_OVERFLOW).
absl::Status CheckIncrement(const std::string& place, const Value* value, const Increments& state,
                            int64_t delta);

// A counter's state, and the version that holds it. If the version had seen an increment that is in none of
// the state's parts, the version has either replaced or folded that increment.
struct VersionedIncrements {
  const Version& version;
  const Increments& state;
};
// Merges the increments of two concurrent versions. Commutative. If one version has removed a part, the part
// is dropped, even if the other version has added further increments to that part.
Increments JoinIncrements(VersionedIncrements a, VersionedIncrements b);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_VALUE_INCREMENTS_H_
