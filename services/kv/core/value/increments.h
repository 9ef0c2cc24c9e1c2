// The increments of a counter (amendments.h).
//
// A state-based PN-counter (M. Shapiro et al., "Conflict-free Replicated Data Types", SSS 2011). Its sum, in
// decimal digits, is the value of the version that holds it.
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
  // Whether the incarnation is finished, and all members have its increments up to this Lamport counter.
  using IsFinished = absl::FunctionRef<bool(const Timestamp& last)>;

  std::optional<int64_t> start;  // The base's value, if it is an integer and has not expired.
  std::map<Origin, Part> parts;
  std::map<std::string, absl::int128> folded;  // The sums of finished incarnations, by node id.
  Timestamp folded_at;  // The increment that has last changed `folded`; none if its Lamport counter is 0.

  bool Any() const { return !parts.empty() || !folded.empty(); }
  absl::int128 Sum() const;

  // Adds the increment with this timestamp, and folds the parts of finished incarnations.
  void Add(const Timestamp& timestamp, int64_t delta, IsFinished is_finished);
};

// Returns the integer of a text in its shortest decimal form, such as "-12"; otherwise nothing.
std::optional<int64_t> IntegerOf(const Value& value);
std::string ToDecimal(absl::int128 number);
// Wraps around, so that a forged sum cannot cause undefined behaviour. Real sums would need 2^64 increments.
absl::int128 Plus(absl::int128 a, absl::int128 b);
// Returns the nearest 64-bit integer.
int64_t ClampTo64Bits(absl::int128 number);
// Parts of records.
void PutSum(absl::int128 sum, std::string* out);
absl::int128 GetSum(Decoder* decoder);

// Checks that `delta` may be added to the state. place: the key or field, for errors. value: its value, or
// null. FAILED_PRECONDITION (VALUE_NOT_INTEGER, WRONG_TYPE), OUT_OF_RANGE (COUNTER_OVERFLOW).
absl::Status CheckIncrement(const std::string& place, const Value* value, const Increments& state,
                            int64_t delta);

// Increments and the version that holds them. The version accounts for every increment that it knew: it
// contains the increment, or has replaced or folded it.
struct VersionedIncrements {
  const Version& version;
  const Increments& state;
};
// Joins the increments of two concurrent versions. Commutative. A part that one version has removed is
// dropped, also if the other one has added further increments to it.
Increments JoinIncrements(VersionedIncrements a, VersionedIncrements b);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_VALUE_INCREMENTS_H_
