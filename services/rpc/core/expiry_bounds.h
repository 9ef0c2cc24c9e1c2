// The expiry bounds of a request store.
//
// A request id that is a UUID of version 7 contains its creation time. For each day, the store keeps an
// expiry bound: an id created on that day, at or before the bound, is expired forever, whatever the clocks
// say. The bounds are per day so that an id from a clock that is far ahead does not expire the ids of all
// earlier days.
#ifndef LAMPPOST_SERVICES_RPC_CORE_EXPIRY_BOUNDS_H_
#define LAMPPOST_SERVICES_RPC_CORE_EXPIRY_BOUNDS_H_

#include <cstdint>
#include <map>

namespace lamppost::rpc {

inline constexpr uint64_t kExpiryDayMs = uint64_t{24} * 3600 * 1000;

// The day in Unix time that an id with this creation time belongs to.
uint64_t DayOf(uint64_t minted_ms);

// A plain value.
class ExpiryBounds {
 public:
  // Raises the bound of its day to at least expiry_bound_ms. Returns false if the bound was already as high.
  bool Raise(uint64_t expiry_bound_ms);
  // True if ids with this creation time are expired.
  bool Covers(uint64_t minted_ms) const;

 private:
  std::map<uint64_t, uint64_t> by_day_;
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_CORE_EXPIRY_BOUNDS_H_
