#include "services/rpc/core/call_queue.h"

#include <algorithm>
#include <optional>
#include <string>

#include "absl/strings/string_view.h"
#include "services/common/check.h"
#include "services/rpc/core/request_id.h"

namespace lamppost::rpc {

void CallQueue::Enter(const Ticket& ticket) {
  slots_[ticket.function].queue.emplace(ticket.place, ticket.id);
  last_place_ = std::max(last_place_, ticket.place);
  changed_.insert(ticket.function);
}

void CallQueue::Wait(const Ticket& ticket) {
  LAMPPOST_CHECK(Contains(ticket), "only a call in the queue can wait");
  slots_.at(ticket.function).waiting.emplace(ticket.place, ticket.id);
}

std::optional<RequestId> CallQueue::Surplus(const std::string& function, size_t slots_max,
                                            size_t queue_max) const {
  const size_t free_slots = slots_max - std::min(slots_max, taken(function));
  if (waiting(function) <= free_slots + queue_max) return std::nullopt;
  return slots_.at(function).waiting.rbegin()->second;
}

void CallQueue::Withdraw(const Ticket& ticket) {
  const auto it = slots_.find(ticket.function);
  if (it == slots_.end() || it->second.queue.erase({ticket.place, ticket.id}) == 0) return;
  it->second.waiting.erase({ticket.place, ticket.id});
  holds_.Clear(ticket.id);
  changed_.insert(ticket.function);
  DropIfUnused(ticket.function);
}

bool CallQueue::Contains(const Ticket& ticket) const {
  const auto it = slots_.find(ticket.function);
  return it != slots_.end() && it->second.queue.contains({ticket.place, ticket.id});
}

void CallQueue::OfferSlots(absl::FunctionRef<bool(const RequestId&)> offer) {
  while (!changed_.empty()) {
    const std::string function = std::move(changed_.extract(changed_.begin()).value());
    while (const std::optional<RequestId> id = First(function)) {
      if (!offer(*id)) break;
    }
  }
}

std::optional<RequestId> CallQueue::First(const std::string& function) const {
  const auto it = slots_.find(function);
  if (it == slots_.end() || it->second.queue.empty()) return std::nullopt;
  return it->second.queue.begin()->second;
}

bool CallQueue::TakeSlot(const Ticket& ticket, size_t slots_max) {
  LAMPPOST_CHECK(First(ticket.function) == ticket.id, "only the first call can take a slot");
  Slots& slots = slots_.at(ticket.function);
  if (slots.taken >= slots_max) return false;
  ++slots.taken;
  slots.waiting.erase(*slots.queue.begin());
  slots.queue.erase(slots.queue.begin());
  holds_.Clear(ticket.id);
  return true;
}

void CallQueue::ReleaseSlot(const std::string& function) {
  LAMPPOST_CHECK(taken(function) > 0, "no slot of the function is taken");
  --slots_.at(function).taken;
  changed_.insert(function);
  DropIfUnused(function);
}

size_t CallQueue::taken(absl::string_view function) const {
  const auto it = slots_.find(function);
  return it == slots_.end() ? 0 : it->second.taken;
}

size_t CallQueue::waiting(absl::string_view function) const {
  const auto it = slots_.find(function);
  return it == slots_.end() ? 0 : it->second.waiting.size();
}

void CallQueue::DropIfUnused(const std::string& function) {
  const auto it = slots_.find(function);
  if (it->second.taken == 0 && it->second.queue.empty()) slots_.erase(it);
}

}  // namespace lamppost::rpc
