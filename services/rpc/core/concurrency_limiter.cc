#include "services/rpc/core/concurrency_limiter.h"

#include <algorithm>
#include <deque>
#include <optional>
#include <string>

#include "absl/strings/string_view.h"
#include "services/common/check.h"
#include "services/rpc/core/request_id.h"

namespace lamppost::rpc {

bool ConcurrencyLimiter::Take(const std::string& function, size_t slots_max) {
  const auto it = slots_.find(function);
  if (it != slots_.end() && (it->second.taken >= slots_max || !it->second.queue.empty())) return false;
  ++slots_[function].taken;
  return true;
}

bool ConcurrencyLimiter::Wait(const std::string& function, size_t queue_max, const RequestId& id) {
  if (waiting(function) >= queue_max) return false;
  slots_[function].queue.push_back(id);
  return true;
}

void ConcurrencyLimiter::Withdraw(const std::string& function, const RequestId& id) {
  const auto it = slots_.find(function);
  if (it == slots_.end()) return;
  std::deque<RequestId>& queue = it->second.queue;
  queue.erase(std::remove(queue.begin(), queue.end(), id), queue.end());
  DropIfUnused(function);
}

void ConcurrencyLimiter::GiveBack(const std::string& function) {
  LAMPPOST_CHECK(taken(function) > 0, "no slot of the function is taken");
  --slots_.at(function).taken;
  DropIfUnused(function);
}

std::optional<RequestId> ConcurrencyLimiter::First(const std::string& function) const {
  const auto it = slots_.find(function);
  if (it == slots_.end() || it->second.queue.empty()) return std::nullopt;
  return it->second.queue.front();
}

bool ConcurrencyLimiter::TakeFirst(const std::string& function, size_t slots_max) {
  LAMPPOST_CHECK(waiting(function) > 0, "no request waits for the function");
  Slots& slots = slots_.at(function);
  if (slots.taken >= slots_max) return false;
  ++slots.taken;
  slots.queue.pop_front();
  return true;
}

size_t ConcurrencyLimiter::taken(absl::string_view function) const {
  const auto it = slots_.find(function);
  return it == slots_.end() ? 0 : it->second.taken;
}

size_t ConcurrencyLimiter::waiting(absl::string_view function) const {
  const auto it = slots_.find(function);
  return it == slots_.end() ? 0 : it->second.queue.size();
}

void ConcurrencyLimiter::DropIfUnused(const std::string& function) {
  const auto it = slots_.find(function);
  if (it->second.taken == 0 && it->second.queue.empty()) slots_.erase(it);
}

}  // namespace lamppost::rpc
