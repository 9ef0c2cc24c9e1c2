// The *cutoff* of a key says which of its past writes have been deleted wholesale. A write that the cutoff
// covers is *dead* (the cutoff has *ended* it), and any other write is *live*.
//
// The header of a collection deletes all of its elements in one write by raising its cutoff. The dead
// elements stay in the store until a background sweep drops them (store/collections.h).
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
  Timestamp base;  // The latest Put or Delete of the key. All writes with lower timestamps are dead.
  // The next two fields cover the *closed* writes, which are dead because their value expired or lost to
  // another type. `closed_counter` exists only to keep `closed` short.
  uint64_t closed_counter = 0;  // All writes up to this counter are closed, whatever their origin.
  VersionVector closed;         // Further closed writes. Omits entries that the other two fields imply.

  // If a write is not live, neither is any earlier write of its origin.
  bool IsLive(const Timestamp& write) const {
    return base <= write && write.counter > closed_counter && !closed.Covers(write);
  }
  // Whether all writes up to this counter are dead, whatever their origin.
  bool EndsAllUpTo(uint64_t counter) const { return counter < base.counter || counter <= closed_counter; }

  // Marks as dead the writes that the vector covers, and all writes up to the counter.
  void Close(const VersionVector& writes, uint64_t counter = 0);
  // Marks as dead all writes that are dead under `other`.
  void Join(const Cutoff& other);

  friend bool operator==(const Cutoff&, const Cutoff&) = default;
};

// Append the encoding of a timestamp or cutoff to a record.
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
