#include "clients/cpp/lock.h"

#include <limits.h>
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <nlohmann/json.hpp>
#include <utility>

#include "absl/status/statusor.h"
#include "absl/strings/str_cat.h"
#include "absl/time/time.h"
#include "clients/cpp/outcome.h"
#include "clients/cpp/request_id.h"
#include "clients/cpp/watcher.h"
#include "services/common/clock_proto.h"
#include "services/common/error.h"
#include "services/common/reasons.h"

namespace lamppost::client {
namespace {

// Percentages of the TTL, counted from a holder's latest write.
constexpr int64_t kRenewAtPercent = 20;
constexpr int64_t kLostAtPercent = 80;
constexpr int64_t kStopAtPercent = 87;  // A waiter with a fast clock can take over at 90.

// The timeouts of condition variables do not count a suspension of the machine, so waits are this short.
constexpr int64_t kClockCheckMs = 100;
constexpr std::chrono::milliseconds kLockRetryPause{200};
// A pair without a witness may refuse the retries of a renewal until its other node returns, but it accepts
// the next renewal. Also limits a release that will probably fail.
constexpr int64_t kLockCallTimeoutMs = 5000;

std::string NewLockValue(const LockOptions& options) {
  char host[HOST_NAME_MAX + 1] = {};
  gethostname(host, HOST_NAME_MAX);
  const std::string holder =
      absl::StrCat(host, ", pid ", getpid(), options.description.empty() ? "" : ": ", options.description);
  const nlohmann::ordered_json value = {
      {"lock", MintRequestId()}, {"ttl_ms", options.ttl_ms}, {"holder", holder}};
  return value.dump(-1, ' ', /*ensure_ascii=*/false, nlohmann::json::error_handler_t::replace);
}

bool IsFailedCondition(const absl::Status& status) {
  return ErrorReason(status) == reasons::kConditionFailed;
}

// Whether the error can end without an operator.
bool MayPass(const absl::Status& status) {
  return NodeIsInTrouble(status) || RetryDelayMs(status).has_value();
}

absl::Status AcquisitionCancelled() {
  return MakeError(absl::StatusCode::kCancelled, reasons::kInterrupted,
                   "the wait for the lock was cancelled");
}

absl::Status NotExact(absl::string_view why) {
  return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kLockNotExact,
                   absl::StrCat("the lock could have two holders, because ", why));
}

}  // namespace

// Follows the key of a lock that is taken. It remembers what it has seen from one try to the next.
class Lock::Waiter {
 public:
  explicit Waiter(Lock* lock) : lock_(lock) {}

  // Call it after a try has failed. Blocks until the next try can succeed, and returns its condition.
  absl::StatusOr<v1::Condition> AwaitChance() {
    while (true) {
      v1::GetRequest request;
      request.set_key(lock_->name_);
      const Result<v1::GetResponse> got = lock_->client_->GetPage(request);
      if (got.ok()) Note(got.response.found(), got.response);
      const absl::Status interruption = got.ok() ? Watch(got.response.session()) : got.status;
      if (interruption.ok()) return *std::exchange(decision_, std::nullopt);
      const std::string reason = ErrorReason(interruption);
      const bool needs_new_session = reason == reasons::kWatchTooOld || reason == reasons::kSessionLost;
      if (!(got.ok() && needs_new_session) && !lock_->PauseToRetry(interruption)) return interruption;
    }
  }

 private:
  // The parts of a lock's value that a waiter needs.
  struct Holder {
    int64_t ttl_ms = 0;
    std::string text;
  };

  // Accepts a GetResponse or a WatchEvent. Returns nullopt if the key is no lock.
  template <typename Entry>
  static std::optional<Holder> HolderOf(const Entry& entry) {
    constexpr size_t kIdDigits = 32;
    auto json = nlohmann::json::parse(entry.value().text(), nullptr, /*allow_exceptions=*/false);
    if (entry.has_expires_at() || !json.is_object() || !json["lock"].is_string() ||
        !json["ttl_ms"].is_number_unsigned() || !json["holder"].is_string())
      return std::nullopt;
    const std::string id = json["lock"];
    const uint64_t ttl_ms = json["ttl_ms"];
    if (id.size() != kIdDigits || id.find_first_not_of("0123456789abcdef") != id.npos || ttl_ms == 0 ||
        ttl_ms > uint64_t{kLockTtlMsMax})
      return std::nullopt;
    return Holder{static_cast<int64_t>(ttl_ms), json["holder"]};
  }

  // Accepts a GetResponse or a WatchEvent.
  template <typename Entry>
  void Note(bool exists, const Entry& entry) {
    std::lock_guard<std::mutex> guard(lock_->mutex_);
    if (exists && version_ && FromProto(*version_) == FromProto(entry.version())) return;
    if (version_ || !exists) may_give_up_ = true;
    version_ = exists ? std::optional(entry.version()) : std::nullopt;
    received_ms_ = lock_->NowMs();
    if (exists) holder_ = HolderOf(entry);
    lock_->changed_.notify_all();
  }

  // Sets decision_ if the wait is over, and returns whether it is. The caller holds the mutex.
  bool Decide() {
    const int64_t now_ms = lock_->NowMs();
    if (lock_->state_ == State::kCancelled) {
      decision_ = AcquisitionCancelled();
    } else if (version_ && !holder_) {
      decision_ =
          MakeError(absl::StatusCode::kFailedPrecondition, reasons::kNotALock,
                    absl::StrCat("the key '", lock_->name_,
                                 "' has an expiry or a value that is not a lock; choose another name"));
    } else if (may_give_up_ && now_ms >= lock_->give_up_ms_) {
      decision_ = MakeError(absl::StatusCode::kAborted, reasons::kLockNotAcquired,
                            absl::StrCat("the lock '", lock_->name_, version_ ? "' is" : "' was", " held",
                                         holder_ ? " by " + holder_->text : ""));
    } else if (!version_) {
      decision_ = IfAbsent();
    } else if (now_ms - received_ms_ > holder_->ttl_ms) {
      may_give_up_ = true;
      decision_ = IfVersion(*version_);
    }
    return decision_.has_value();
  }

  // Returns OK once there is a decision, or else the error that has ended the watch.
  absl::Status Watch(const v1::Session& session) {
    std::unique_lock<std::mutex> guard(lock_->mutex_);
    if (Decide()) return absl::OkStatus();
    WatchOptions options;
    options.key = lock_->name_;
    options.session = session;
    Watcher watcher(lock_->client_, std::move(options));
    bool has_ended = false;
    std::thread reader([&] {
      while (watcher.Next()) {
        for (const v1::WatchEvent& event : watcher.message().events()) Note(!event.deleted(), event);
      }
      std::lock_guard<std::mutex> reader_guard(lock_->mutex_);
      has_ended = true;
      lock_->changed_.notify_all();
    });
    while (!Decide() && !has_ended) lock_->changed_.wait_for(guard, std::chrono::milliseconds(kClockCheckMs));
    guard.unlock();
    watcher.Stop();
    reader.join();
    return decision_ ? absl::OkStatus() : watcher.status();
  }

  Lock* const lock_;
  std::optional<absl::StatusOr<v1::Condition>> decision_;
  // The members below are guarded by the lock's mutex.
  std::optional<clock::v1::Timestamp> version_;  // Unset: the key has no value.
  int64_t received_ms_ = 0;                      // When version_ first arrived.
  std::optional<Holder> holder_;                 // Of the latest value. Unset: that is no lock.
  bool may_give_up_ = false;
};

Lock::Lock(Client* client, std::string name, LockOptions options)
    : client_(client), name_(std::move(name)), options_(std::move(options)) {}

Lock::~Lock() {
  Release().IgnoreError();
}

absl::Status Lock::Acquire() {
  if (options_.ttl_ms < kLockTtlMsMin || options_.ttl_ms > kLockTtlMsMax)
    return InvalidInput(reasons::kTtlInvalid, "the TTL of a lock must be from 1 second to 10 years");
  const int64_t now_ms = NowMs();
  if (options_.wait_ms) give_up_ms_ = now_ms + std::min(*options_.wait_ms, kNoDeadline - now_ms);
  absl::Status status = CheckExactness();
  if (status.ok()) status = Take(IfAbsent());
  Waiter waiter(this);
  while (IsFailedCondition(status)) {
    const absl::StatusOr<v1::Condition> condition = waiter.AwaitChance();
    status = condition.ok() ? Take(*condition) : condition.status();
  }
  if (status.ok()) renewer_ = std::thread([this] { KeepRenewing(); });
  std::lock_guard<std::mutex> guard(mutex_);
  return state_ == State::kCancelled ? AcquisitionCancelled() : status;
}

absl::Status Lock::CheckExactness() {
  const Result<v1::StatusResponse> result = client_->Status();
  if (!result.ok()) return result.status;
  const v1::StatusResponse& node = result.response;
  if (node.shape() == v1::SHAPE_WITNESS) return WitnessRefusal(result.node);
  if (node.shape() != v1::SHAPE_PAIR) {
    return NotExact(absl::StrCat(
        result.node, " belongs to a cluster; use a pair, or start a single node with --pair and --id"));
  }
  if (options_.inexact == InexactLock::kAllow) return absl::OkStatus();
  if (!node.peers().empty() && node.pair().witness().url().empty())
    return NotExact("the pair has no witness; add one, or allow an inexact lock");
  if (node.redis().maxmemory_policy().starts_with("allkeys")) {
    return NotExact(absl::StrCat("the policy ", node.redis().maxmemory_policy(),
                                 " can evict it; change the policy, or allow an inexact lock"));
  }
  return absl::OkStatus();
}

absl::Status Lock::Take(const v1::Condition& condition) {
  value_ = NewLockValue(options_);
  written_ms_ = NowMs();
  CallOptions call;
  call.condition = condition;
  Result<v1::PutResponse> put;
  do {
    put = client_->Put(name_, TextValue(value_), call);
    if (put.outcome != Outcome::kFailed) call.request_id = put.request_id;
  } while (PauseToRetry(put.status));
  absl::Status status = put.ok() ? Freshen() : put.status;
  if (status.ok()) {
    token_ = put.response.version().counter();
    std::lock_guard<std::mutex> guard(mutex_);
    if (state_ == State::kAcquiring) {
      state_ = State::kHeld;
      return status;
    }
    status = AcquisitionCancelled();
  }
  const bool may_have_written = !call.request_id.empty();
  if (may_have_written) DeleteValue(kLockCallTimeoutMs).IgnoreError();
  return status;
}

absl::Status Lock::Freshen() {
  if (NowMs() - written_ms_ < options_.ttl_ms * kRenewAtPercent / 100) return absl::OkStatus();
  absl::Status status;
  do {
    written_ms_ = NowMs();
    status = Renew(kLockCallTimeoutMs);
    if (status.ok() && NowMs() - written_ms_ >= options_.ttl_ms / 2) {
      status = MakeError(absl::StatusCode::kDeadlineExceeded, reasons::kTimeout,
                         "the nodes respond too slowly to renew the lock in time; choose a longer TTL");
    }
  } while (PauseToRetry(status));
  return status;
}

bool Lock::PauseToRetry(const absl::Status& status) {
  if (!MayPass(status) || NowMs() >= give_up_ms_) return false;
  std::unique_lock<std::mutex> guard(mutex_);
  return !changed_.wait_for(guard, kLockRetryPause, [this] { return state_ == State::kCancelled; });
}

void Lock::Cancel() {
  std::lock_guard<std::mutex> guard(mutex_);
  if (state_ == State::kAcquiring) state_ = State::kCancelled;
  changed_.notify_all();
}

absl::Status Lock::Renew(int64_t timeout_ms) {
  CallOptions call{timeout_ms};
  call.condition = IfValue(TextValue(value_));
  return client_->Put(name_, TextValue(value_), call).status;
}

void Lock::KeepRenewing() {
  const int64_t interval_ms = options_.ttl_ms * kRenewAtPercent / 100;
  int64_t due_ms = written_ms_ + interval_ms;  // Only this thread changes written_ms_.
  while (!AwaitEnd(due_ms - NowMs())) {
    const int64_t sent_ms = NowMs();
    const int64_t left_ms = written_ms_ + options_.ttl_ms * kLostAtPercent / 100 - sent_ms;
    const absl::Status status = Renew(std::min(left_ms, kLockCallTimeoutMs));
    std::lock_guard<std::mutex> guard(mutex_);
    if (!IsHeld()) return;
    renewal_error_ = status;
    if (status.ok()) written_ms_ = sent_ms;
    if (IsFailedCondition(status)) state_ = State::kLost;
    due_ms = status.ok() ? sent_ms + interval_ms : NowMs() + kLockRetryPause.count();
    changed_.notify_all();
  }
}

bool Lock::IsHeld() {
  if (state_ == State::kHeld && NowMs() - written_ms_ >= options_.ttl_ms * kLostAtPercent / 100)
    state_ = State::kLost;
  return state_ == State::kHeld;
}

bool Lock::held() {
  std::lock_guard<std::mutex> guard(mutex_);
  return IsHeld();
}

bool Lock::AwaitEnd(int64_t timeout_ms) {
  const int64_t began_ms = NowMs();
  std::unique_lock<std::mutex> guard(mutex_);
  while (IsHeld()) {
    const int64_t now_ms = NowMs();
    const int64_t left_ms = timeout_ms - (now_ms - began_ms);
    if (left_ms <= 0) return false;
    const int64_t lost_in_ms = written_ms_ + options_.ttl_ms * kLostAtPercent / 100 - now_ms;
    changed_.wait_for(guard, std::chrono::milliseconds(std::min({left_ms, lost_in_ms, kClockCheckMs})));
  }
  return true;
}

int64_t Lock::stop_deadline_ms() {
  std::lock_guard<std::mutex> guard(mutex_);
  return written_ms_ + options_.ttl_ms * kStopAtPercent / 100;
}

absl::Status Lock::DeleteValue(std::optional<int64_t> timeout_ms) {
  CallOptions call{timeout_ms};
  call.condition = IfValue(TextValue(value_));
  return client_->Delete(name_, call).status;
}

absl::Status Lock::Release() {
  if (!renewer_.joinable()) return absl::OkStatus();
  std::unique_lock<std::mutex> guard(mutex_);
  const bool was_held = IsHeld();
  state_ = State::kReleased;
  changed_.notify_all();
  guard.unlock();
  // A renewal that arrives later fails, so the deletion need not wait for it.
  const absl::Status status = DeleteValue(was_held ? std::nullopt : std::optional(kLockCallTimeoutMs));
  renewer_.join();
  if (was_held && !IsFailedCondition(status)) return status;
  const absl::Duration limit = absl::Milliseconds(options_.ttl_ms * kLostAtPercent / 100);
  const std::string why = was_held || IsFailedCondition(renewal_error_)
                              ? "its key was deleted or replaced"
                              : absl::StrCat("no renewal has succeeded for ", absl::FormatDuration(limit),
                                             renewal_error_.ok() ? "" : ": ", renewal_error_.message());
  return MakeError(absl::StatusCode::kAborted, reasons::kLockLost,
                   absl::StrCat("the lock '", name_, "' is lost, because ", why));
}

}  // namespace lamppost::client
