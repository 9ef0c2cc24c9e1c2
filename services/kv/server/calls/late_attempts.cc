#include "services/kv/server/calls/late_attempts.h"

#include <functional>
#include <memory>
#include <vector>

#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/store/request_table.h"

namespace lamppost::kv {
namespace {

// Whether the data has decided that the write has no effect. A client retries after the other errors, or
// reports an unknown outcome.
bool IsFinalWithoutEffect(const absl::StatusOr<WriteResult>& result) {
  if (result.ok()) return result->version.counter == 0;
  return absl::IsFailedPrecondition(result.status()) || absl::IsOutOfRange(result.status()) ||
         absl::IsNotFound(result.status());
}

uint64_t RememberedBytesOf(const absl::StatusOr<WriteResult>& result) {
  constexpr uint64_t kEntryBytes = 256;
  if (!result.ok()) return kEntryBytes + result.status().message().size();
  return kEntryBytes + (result->value ? result->value->bytes.size() : 0);
}

}  // namespace

// Deletes itself after Done.
class LateAttempts::Waiter : public WriteWaiter {
 public:
  explicit Waiter(std::function<void(const Result&)> done) : done_(std::move(done)) {}

  void Done(const Result& result) override {
    const std::unique_ptr<Waiter> self(this);
    done_(result);
  }

 private:
  const std::function<void(const Result&)> done_;
};

// The write enters the driver's queue under the lock. So an attempt that finds no retry here runs before it.
absl::Status LateAttempts::Offer(Proposal* proposal, uint64_t bytes, WriteWaiter* waiter,
                                 RouteVersion route_version) {
  if (!route_version || proposal->request_id.empty())
    return driver_->Offer(proposal, bytes, waiter, route_version);
  const auto offer = [&](Proposal* offered, std::function<void(const Result&)> done) {
    auto own = std::make_unique<Waiter>(std::move(done));
    const absl::Status refusal = driver_->Offer(offered, bytes, own.get(), route_version);
    if (refusal.ok()) own.release();
    return refusal;
  };
  const Key key = {proposal->request_id, RequestTable::TagOf(*proposal).fingerprint};
  absl::MutexLock lock(&mutex_);
  const auto retry = retries_.find(key);
  if (retry == retries_.end()) {
    if (!proposal->may_have_run_elsewhere) return driver_->Offer(proposal, bytes, waiter, route_version);
    const absl::Status refusal = offer(proposal, [this, key, waiter](const Result& result) {
      EndRetry(key, result);
      waiter->Done(result);
    });
    if (refusal.ok()) retries_[key] = std::nullopt;
    return refusal;
  }
  if (!retry->second) {
    constexpr int64_t kRetryDelayMs = 100;
    return MakeRetryableError(absl::StatusCode::kUnavailable, reasons::kOutcomeUnknown,
                              "another attempt of this write is still running; retry", kRetryDelayMs);
  }
  // The result takes the way of any other, so that the waiter gets it on the driver's thread.
  Proposal nothing;
  nothing.transact = [](Transaction*) { return std::vector<Operation>(); };
  return offer(&nothing, [waiter, earlier = *retry->second](const Result& result) {
    waiter->Done(result.ok() ? earlier : result);
  });
}

void LateAttempts::EndRetry(const Key& key, const Result& result) {
  absl::MutexLock lock(&mutex_);
  if (!IsFinalWithoutEffect(result)) {
    retries_.erase(key);
    return;
  }
  retries_[key] = result;
  ended_.push_back(key);
  for (bytes_ += RememberedBytesOf(result); bytes_ > kBytesMax; ended_.pop_front())
    bytes_ -= RememberedBytesOf(*retries_.extract(ended_.front()).mapped());
}

}  // namespace lamppost::kv
