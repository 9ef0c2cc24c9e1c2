#include "services/rpc/core/store_link.h"

#include <algorithm>
#include <utility>

#include "absl/status/statusor.h"
#include "services/rpc/core/call_errors.h"
#include "services/rpc/core/record.h"
#include "services/rpc/core/timers.h"

namespace lamppost::rpc {

uint64_t StoreLink::Submit(StoreOperation operation, OnAnswer on_answer) {
  const uint64_t number = next_number_++;
  pending_.emplace(number, std::move(on_answer));
  output_->operations.push_back({number, std::move(operation)});
  return number;
}

// A full store still serves reads and some writes, so a success does not clear room_. Only a successful
// CheckRoom does.
void StoreLink::Answered(const StoreAnswer& answer, const Times& now) {
  const bool is_full = absl::IsResourceExhausted(answer.status);
  if (is_full) room_ = answer.status;
  fails_ = !answer.status.ok() && !absl::IsDataLoss(answer.status) && !is_full;
  if (fails_ || is_full) probe_at_ms_ = now.steady_ms + options_.store_retry_ms;
  const auto pending = pending_.extract(answer.number);
  if (!pending.empty() && pending.mapped()) pending.mapped()(answer, now);
}

absl::Status StoreLink::Refusal() const {
  return fails_ ? StoreUnavailable() : room_;
}

bool StoreLink::NeedsProbe() const {
  return (fails_ || !room_.ok()) && !is_reserving_ && !is_checking_room_ && !is_closing_;
}

uint64_t StoreLink::NextTickMs() const {
  return NeedsProbe() ? probe_at_ms_ : kNeverMs;
}

void StoreLink::Tick(const Times& now) {
  if (now.steady_ms < NextTickMs()) return;
  if (fails_ || NeedsCounters()) Reserve(0);
  if (room_.ok()) return;
  is_checking_room_ = true;
  Submit(CheckRoom{}, [this](const StoreAnswer& answer, const Times&) {
    is_checking_room_ = false;
    if (answer.status.ok()) room_ = absl::OkStatus();
  });
}

bool StoreLink::Observe(const StoreAnswer& answer) {
  if (!answer.record) return true;
  const absl::StatusOr<Record> record = DecodeRecord(answer.record->value);
  if (!record.ok()) return true;
  const uint64_t counter = std::max(record->started.counter, record->outcome.finished.counter);
  if (clock_->Observe(counter) != LamportClock::Observed::kNeedsReservation) return true;
  Reserve(counter);
  return false;
}

Timestamp StoreLink::NextTimestamp() {
  return {clock_->OwnerTick().value_or(clock_->now()), options_.origin};
}

void StoreLink::Reserve(uint64_t counter) {
  uint64_t limit = std::max(clock_->now(), counter) + LamportClock::kBlock;
  if (is_reserving_) {
    wanted_clock_limit_ = std::max(wanted_clock_limit_, limit);
    return;
  }
  is_reserving_ = true;
  limit = std::max({limit, clock_->limit(), std::exchange(wanted_clock_limit_, 0)});
  Submit(ReserveClock{limit}, [this, limit](const StoreAnswer& answer, const Times&) {
    is_reserving_ = false;
    if (answer.status.ok()) clock_->Reserve(limit);
  });
}

bool StoreLink::NeedsCounters() const {
  return clock_->RunsLow() || wanted_clock_limit_ > clock_->limit();
}

void StoreLink::ReserveIfLow() {
  if (is_reserving_ || fails_ || !room_.ok() || is_closing_) return;
  if (NeedsCounters()) Reserve(0);
}

}  // namespace lamppost::rpc
