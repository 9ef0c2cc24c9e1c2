// The part of a key's history that no longer counts.
//
// The header of a collection deletes all of its elements at once by raising its cutoff. The elements stay in
// the store until a sweep drops them.
//
// A plain value; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_VALUE_CUTOFF_H_
#define LAMPPOST_SERVICES_KV_CORE_VALUE_CUTOFF_H_

#include <cstdint>
#include <string>

#include "services/clock/clock.h"
#include "services/kv/core/value/version_vector.h"
#include "services/storage/coding.h"

namespace lamppost::kv {

// A timestamp with the Lamport counter 0 stands for "none".
struct Cutoff {
  Timestamp base;  // The latest Put or Delete of the key. It has deleted all lower writes.
  // The writes that have expired or lost to another type. The counter keeps the vector short.
  uint64_t closed_counter = 0;  // All writes up to this counter.
  VersionVector closed;         // Has no entry that the other two fields imply.

  // If a write is not live, neither is any earlier write of its origin.
  bool IsLive(const Timestamp& write) const {
    return base <= write && write.counter > closed_counter && !closed.Covers(write);
  }
  // Whether no write up to this counter is live, whatever its origin.
  bool EndsAllUpTo(uint64_t counter) const { return counter < base.counter || counter <= closed_counter; }

  // Ends the writes that the vector covers, and all writes up to the counter.
  void Close(const VersionVector& writes, uint64_t counter = 0);
  // Ends all writes that the other cutoff ends.
  void Join(const Cutoff& other);

  friend bool operator==(const Cutoff&, const Cutoff&) = default;
};

// Parts of records.
void PutTimestampOrNone(const Timestamp& timestamp, std::string* out);
void PutCutoff(const Cutoff& cutoff, std::string* out);

// A decoder that also reads timestamps. A timestamp above counter_max, or with an invalid node id, is an
// error.
class TimestampDecoder : public Decoder {
 public:
  explicit TimestampDecoder(absl::string_view input, uint64_t counter_max = UINT64_MAX)
      : Decoder(input), counter_max_(counter_max) {}

  Timestamp GetTimestampOrNone();
  Timestamp GetTimestamp();
  Cutoff GetCutoff();
  // Records an error unless the condition holds.
  void Require(bool condition) { is_valid_ &= condition; }
  // Whether there was no error and no bytes are left.
  bool IsValid() const { return is_valid_ && Done(); }

 private:
  const uint64_t counter_max_;
  bool is_valid_ = true;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_VALUE_CUTOFF_H_
