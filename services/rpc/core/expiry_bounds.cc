#include "services/rpc/core/expiry_bounds.h"

namespace lamppost::rpc {

uint64_t DayOf(uint64_t minted_ms) {
  return minted_ms / kExpiryDayMs;
}

bool ExpiryBounds::Raise(uint64_t expiry_bound_ms) {
  uint64_t& present_ms = by_day_[DayOf(expiry_bound_ms)];
  if (expiry_bound_ms <= present_ms) return false;
  present_ms = expiry_bound_ms;
  return true;
}

bool ExpiryBounds::Covers(uint64_t minted_ms) const {
  const auto expiry_bound = by_day_.find(DayOf(minted_ms));
  return expiry_bound != by_day_.end() && minted_ms <= expiry_bound->second;
}

}  // namespace lamppost::rpc
