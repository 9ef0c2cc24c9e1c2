// The expiry bounds of a request store.
//
// Each day has its own expiry bound, a time in the ids of version 7. An id at or below the bound of its day
// is expired for ever, whatever the clocks say. So ids from a wrong clock only affect their own days.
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
