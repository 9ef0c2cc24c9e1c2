#include "services/kv/server/calls/session_gate.h"

#include <cstdint>
#include <optional>
#include <string>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/value/version_vector.h"
#include "services/kv/driver/driver.h"
#include "services/kv/driver/published_version_vectors.h"

namespace lamppost::kv {
namespace {

constexpr int64_t kRetryDelayMs = 200;

absl::Status TooManyWaiting() {
  return MakeRetryableError(absl::StatusCode::kResourceExhausted, reasons::kOverloaded,
                            "too many calls are waiting for their sessions", kRetryDelayMs);
}

// The first entry of a session that a version vector does not cover, for error messages.
struct Gap {
  std::string session_has;  // "A.1 up to 17".
  uint64_t covered;         // The counter in the version vector.
};

Gap FindGap(const VersionVector& session, const VersionVector& version_vector) {
  for (const auto& [origin, counter] : session) {
    if (version_vector.At(origin) < counter)
      return {absl::StrCat(ToString(origin), " up to ", counter), version_vector.At(origin)};
  }
  return {"nothing more", 0};
}

absl::Status Ahead(const VersionVector& session, const PublishedVersionVectors::View& view) {
  const Gap gap = FindGap(session, *view.committed);
  return MakeRetryableError(
      absl::StatusCode::kUnavailable, reasons::kSessionAhead,
      absl::StrCat("this node is behind the session: the session has ", gap.session_has, ", this node up to ",
                   gap.covered,
                   view.cluster_write_bound == nullptr ? "; a disconnected member may have the rest" : ""),
      kRetryDelayMs);
}

absl::Status Lost(const VersionVector& session, const VersionVector& cluster_write_bound) {
  const Gap gap = FindGap(session, cluster_write_bound);
  return MakeError(
      absl::StatusCode::kFailedPrecondition, reasons::kSessionLost,
      absl::StrCat("no member has all writes of the session: the session has ", gap.session_has,
                   ", the members up to ", gap.covered,
                   "; data was restored or lost, or this is another cluster: start a new session"));
}

}  // namespace

SessionGate::SessionGate(const PublishedVersionVectors* version_vector, SessionGateOptions options)
    : version_vector_(version_vector), options_(options), thread_([this] { Run(); }) {}

SessionGate::~SessionGate() {
  Drain();
  thread_.join();
}

void SessionGate::Wait(VersionVector session, absl::Time deadline, IsCancelled is_cancelled, Next next) {
  if (MayServe(*version_vector_->Now().committed, session)) return next(absl::OkStatus());
  const absl::Time now = absl::Now();
  const absl::Time until = now + WaitLimit(deadline - now, options_.wait_max);
  absl::Status refusal;
  {
    absl::MutexLock lock(&mutex_);
    if (draining_) {
      refusal = ShuttingDown();
    } else if (waiters_.size() >= options_.waiters_max ||
               waiting_entries_ + session.size() > options_.entries_max) {
      refusal = TooManyWaiting();
    } else {
      waiting_entries_ += session.size();
      waiters_.push_back({std::move(session), now, until, std::move(is_cancelled), std::move(next)});
    }
  }
  if (!refusal.ok()) next(refusal);
}

void SessionGate::Drain() {
  absl::MutexLock lock(&mutex_);
  draining_ = true;
}

void SessionGate::AwaitEnd() {
  absl::MutexLock lock(&mutex_);
  mutex_.Await(absl::Condition(&ended_));
}

std::vector<SessionGate::Ended> SessionGate::TakeEnded(const PublishedVersionVectors::View& view) {
  const absl::Time now = absl::Now();
  std::vector<Ended> ended;
  absl::MutexLock lock(&mutex_);
  const auto outcome = [&](const Waiter& waiter)
                           ABSL_SHARED_LOCKS_REQUIRED(mutex_) -> std::optional<absl::Status> {
    if (MayServe(*view.committed, waiter.session)) return absl::OkStatus();
    if (waiter.is_cancelled && waiter.is_cancelled())
      return absl::CancelledError("the caller has disconnected");
    if (draining_) return ShuttingDown();
    const bool may_be_lost = view.cluster_write_bound != nullptr && now >= waiter.since + options_.lost_after;
    if (may_be_lost && !waiter.session.IsCoveredBy(*view.cluster_write_bound))
      return Lost(waiter.session, *view.cluster_write_bound);
    if (now >= waiter.until) return Ahead(waiter.session, view);
    return std::nullopt;
  };
  size_t kept = 0;
  for (size_t i = 0; i < waiters_.size(); ++i) {
    if (std::optional<absl::Status> status = outcome(waiters_[i])) {
      waiting_entries_ -= waiters_[i].session.size();
      ended.push_back({std::move(waiters_[i].next), *std::move(status)});
    } else {
      if (kept != i) waiters_[kept] = std::move(waiters_[i]);
      ++kept;
    }
  }
  waiters_.resize(kept);
  return ended;
}

void SessionGate::Run() {
  const auto needed = [this]() ABSL_SHARED_LOCKS_REQUIRED(mutex_) { return draining_ || !waiters_.empty(); };
  while (true) {
    {
      absl::MutexLock lock(&mutex_);
      mutex_.Await(absl::Condition(&needed));
      if (draining_ && waiters_.empty()) {
        ended_ = true;
        return;
      }
    }
    const PublishedVersionVectors::View view = version_vector_->Now();
    for (Ended& ended : TakeEnded(view)) ended.next(ended.status);
    bool waiting = false;
    {
      absl::MutexLock lock(&mutex_);
      waiting = !draining_ && !waiters_.empty();
    }
    if (waiting) version_vector_->AwaitAfter(view.number, absl::Now() + options_.poll_interval);
  }
}

}  // namespace lamppost::kv
