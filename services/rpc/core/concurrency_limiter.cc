#include "services/rpc/core/concurrency_limiter.h"

#include <algorithm>
#include <optional>
#include <string>

#include "absl/strings/string_view.h"
#include "services/common/check.h"
#include "services/rpc/core/request_id.h"

namespace lamppost::rpc {

void ConcurrencyLimiter::Enter(const std::string& function, Place place, const RequestId& id) {
  slots_[function].queue.insert({place, id});
}

std::optional<RequestId> ConcurrencyLimiter::Wait(const std::string& function, Place place, size_t slots_max,
                                                  size_t queue_max) {
  LAMPPOST_CHECK(IsQueued(function, place), "only a call in the queue can wait");
  Slots& slots = slots_.at(function);
  slots.waiting.insert(place);
  const size_t free_slots = slots_max - std::min(slots_max, slots.taken);
  if (slots.waiting.size() <= free_slots + queue_max) return std::nullopt;
  return slots.queue.at(*slots.waiting.rbegin());
}

bool ConcurrencyLimiter::Withdraw(const std::string& function, Place place) {
  const auto it = slots_.find(function);
  if (it == slots_.end() || it->second.queue.erase(place) == 0) return false;
  it->second.waiting.erase(place);
  DropIfUnused(function);
  return true;
}

bool ConcurrencyLimiter::IsQueued(const std::string& function, Place place) const {
  const auto it = slots_.find(function);
  return it != slots_.end() && it->second.queue.contains(place);
}

void ConcurrencyLimiter::GiveBack(const std::string& function) {
  LAMPPOST_CHECK(taken(function) > 0, "no slot of the function is taken");
  --slots_.at(function).taken;
  DropIfUnused(function);
}

std::optional<RequestId> ConcurrencyLimiter::First(const std::string& function) const {
  const auto it = slots_.find(function);
  if (it == slots_.end() || it->second.queue.empty()) return std::nullopt;
  return it->second.queue.begin()->second;
}

bool ConcurrencyLimiter::TakeFirst(const std::string& function, size_t slots_max) {
  LAMPPOST_CHECK(First(function).has_value(), "the queue of the function is empty");
  Slots& slots = slots_.at(function);
  if (slots.taken >= slots_max) return false;
  ++slots.taken;
  slots.waiting.erase(slots.queue.begin()->first);
  slots.queue.erase(slots.queue.begin());
  return true;
}

size_t ConcurrencyLimiter::taken(absl::string_view function) const {
  const auto it = slots_.find(function);
  return it == slots_.end() ? 0 : it->second.taken;
}

size_t ConcurrencyLimiter::waiting(absl::string_view function) const {
  const auto it = slots_.find(function);
  return it == slots_.end() ? 0 : it->second.waiting.size();
}

void ConcurrencyLimiter::DropIfUnused(const std::string& function) {
  const auto it = slots_.find(function);
  if (it->second.taken == 0 && it->second.queue.empty()) slots_.erase(it);
}

}  // namespace lamppost::rpc
