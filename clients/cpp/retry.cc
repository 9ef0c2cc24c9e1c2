#include "clients/cpp/retry.h"

#include <algorithm>
#include <cstdint>
#include <limits>
#include <map>
#include <memory>
#include <mutex>
#include <random>
#include <string>
#include <utility>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"

namespace lamppost::client {
namespace {

// Codes with which a server rejects a request before processing it.
bool IsAdmissionError(absl::StatusCode code) {
  switch (code) {
    case absl::StatusCode::kInvalidArgument:
    case absl::StatusCode::kNotFound:
    case absl::StatusCode::kAlreadyExists:
    case absl::StatusCode::kPermissionDenied:
    case absl::StatusCode::kUnauthenticated:
    case absl::StatusCode::kResourceExhausted:
    case absl::StatusCode::kFailedPrecondition:
    case absl::StatusCode::kOutOfRange:
    case absl::StatusCode::kUnimplemented:
      return true;
    default:
      return false;
  }
}

// Codes that concern the request and not the state of the server.
bool IsAboutTheRequest(absl::StatusCode code) {
  return IsAdmissionError(code) && code != absl::StatusCode::kResourceExhausted &&
         code != absl::StatusCode::kFailedPrecondition;
}

// Returns whether the failure concerns the node and not the request.
bool NodeIsInTrouble(const absl::Status& status) {
  const absl::StatusCode code = status.code();
  return (code == absl::StatusCode::kUnavailable || code == absl::StatusCode::kDeadlineExceeded ||
          code == absl::StatusCode::kCancelled) &&
         ErrorReason(status) != "REPLICAS_PENDING";
}

// Whether the node rejects every write, while others may accept it.
bool RejectsWrites(const absl::Status& status) {
  const std::string reason = ErrorReason(status);
  return reason == "NODE_REMOVED" || reason == "DISK_FULL";
}

// Whether the node cannot answer yet, while others may be able to.
bool IsUnready(const absl::Status& status) {
  const std::string reason = ErrorReason(status);
  return reason == "STARTING" || reason == "REFILLING" || reason == "NOT_A_MEMBER" ||
         reason == "SESSION_AHEAD";
}

}  // namespace

absl::string_view ToString(Outcome outcome) {
  switch (outcome) {
    case Outcome::kDone:
      return "done";
    case Outcome::kFailed:
      return "failed";
    case Outcome::kUnknown:
      return "unknown";
    case Outcome::kPending:
      return "pending";
  }
  return "unknown";
}

Effect EffectOf(CallKind kind, Reach reach, const absl::Status& status) {
  if (status.ok()) return Effect::kDone;
  if (kind == CallKind::kRead) return Effect::kNone;
  const std::string reason = ErrorReason(status);
  // A node gives these reasons only for a request id that it does not know.
  if (reason == "VALUE_NOT_INTEGER" || reason == "CONDITION_FAILED") return Effect::kNone;
  if (kind == CallKind::kResumedWrite && (reach == Reach::kNotSent || !IsAboutTheRequest(status.code()))) {
    return Effect::kPossible;
  }
  if (reach == Reach::kNotSent) return Effect::kNone;
  if (reason == "REPLICAS_PENDING") return Effect::kDone;
  if (reason == "STORAGE_FAILED" || reason == "RUN_INTERRUPTED") return Effect::kPossible;
  if (IsAdmissionError(status.code())) return Effect::kNone;
  const bool refused = status.code() == absl::StatusCode::kUnavailable && !reason.empty();
  return refused ? Effect::kNone : Effect::kPossible;
}

Outcome OutcomeOf(const absl::Status& status, Effect worst) {
  if (status.ok()) return Outcome::kDone;
  if (worst == Effect::kDone) return Outcome::kPending;
  return worst == Effect::kNone ? Outcome::kFailed : Outcome::kUnknown;
}

absl::Status AsRefusal(absl::Status status) {
  return WithMetadata(std::move(status), "connection", "refused");
}

bool IsRefusal(const absl::Status& status) {
  const std::map<std::string, std::string> metadata = ErrorMetadata(status);
  const auto connection = metadata.find("connection");
  return connection != metadata.end() && connection->second == "refused";
}

void RetryBudget::OnSuccess() {
  std::lock_guard<std::mutex> lock(mutex_);
  failed_ <<= 1;
  attempts_ = std::min(attempts_ + 1, failed_.size());
  tokens_ = std::min(tokens_max_, tokens_ + tokens_per_success_);
}

bool RetryBudget::OnFailure() {
  std::lock_guard<std::mutex> lock(mutex_);
  failed_ = failed_ << 1 | std::bitset<64>(1);
  attempts_ = std::min(attempts_ + 1, failed_.size());
  tokens_ = std::max(0.0, tokens_ - 1);
  return tokens_ >= tokens_max_ / 2;
}

RetryBudget::Recent RetryBudget::recent() const {
  std::lock_guard<std::mutex> lock(mutex_);
  return {failed_.count(), attempts_};
}

double RetryBudget::tokens() const {
  std::lock_guard<std::mutex> lock(mutex_);
  return tokens_;
}

RetryPolicy::RetryPolicy(const RetryOptions& options, CallKind kind, int64_t deadline_ms, RetryBudget* budget,
                         RandomSource random, size_t nodes)
    : options_(options),
      kind_(kind),
      deadline_ms_(deadline_ms),
      budget_(budget),
      random_(std::move(random)),
      nodes_(nodes),
      backoff_ms_(static_cast<double>(options.backoff_initial_ms)) {}

int64_t RetryPolicy::AttemptTimeoutMs(int64_t now_ms) const {
  if (deadline_ms_ == kNoDeadline) return options_.attempt_timeout_ms;
  return std::max<int64_t>(0, std::min(options_.attempt_timeout_ms, deadline_ms_ - now_ms));
}

void RetryPolicy::OnSuccess() {
  budget_->OnSuccess();
}

bool RetryPolicy::ShouldLeaveNode(const absl::Status& status, Reach reach) {
  if (RejectsWrites(status)) return true;
  if (!NodeIsInTrouble(status)) return false;
  has_kept_node_ = !has_kept_node_ && EffectOf(kind_, reach, status) == Effect::kPossible;
  return !has_kept_node_;
}

bool RetryPolicy::MayRepeat(const absl::Status& status, Reach reach) const {
  switch (status.code()) {
    case absl::StatusCode::kUnavailable:
    case absl::StatusCode::kCancelled:  // This client does not cancel calls, so the server is shutting down.
      // Without a request id, an attempt that may have had an effect must not be repeated.
      return kind_ != CallKind::kSingleWrite || EffectOf(kind_, reach, status) == Effect::kNone;
    case absl::StatusCode::kResourceExhausted:
      return RetryDelayMs(status).has_value();
    case absl::StatusCode::kDeadlineExceeded:
      return kind_ != CallKind::kSingleWrite;
    default:
      return false;
  }
}

bool RetryPolicy::HasOnlyWaited(const absl::Status& status, Reach reach) const {
  // The next attempt continues to wait with the same id.
  if (ErrorReason(status) == "REPLICAS_PENDING") return true;
  return options_.slow_attempt == SlowAttempt::kWait && reach == Reach::kSent &&
         status.code() == absl::StatusCode::kDeadlineExceeded;
}

int64_t RetryPolicy::NextDelayMs(const absl::Status& status) {
  const int64_t jitter_ms = static_cast<int64_t>(random_() * backoff_ms_);
  backoff_ms_ = std::min(backoff_ms_ * options_.backoff_factor, static_cast<double>(options_.backoff_max_ms));
  const int64_t server_delay_ms = std::max<int64_t>(0, RetryDelayMs(status).value_or(0));
  return server_delay_ms + jitter_ms;
}

int64_t RetryPolicy::RefusalEndMs(const absl::Status& status, int64_t now_ms) {
  if (!IsRefusal(status) || !options_.refusal_timeout_ms) refusal_end_ms_ = kNoDeadline;
  if (!refusal_end_ms_) refusal_end_ms_ = now_ms + *options_.refusal_timeout_ms;
  return *refusal_end_ms_;
}

std::string RetryPolicy::WhyNoMoreAttempts() const {
  if (attempts_ >= options_.attempts_max && attempts_ == 1) return "no retry was allowed";
  const RetryBudget::Recent recent = budget_->recent();
  const bool others_failed = recent.failures > static_cast<size_t>(attempts_);
  if (attempts_ >= options_.attempts_max || !others_failed) {
    return absl::StrCat("all ", attempts_, " attempts failed");
  }
  return absl::StrCat("retry budget exhausted: ", recent.failures, " of the last ", recent.attempts,
                      " attempts failed");
}

RetryDecision RetryPolicy::OnFailure(const absl::Status& status, Reach reach, int64_t now_ms) {
  ++attempts_;
  RetryDecision decision;
  decision.use_next_node = ShouldLeaveNode(status, reach);
  // If a node rejects all writes, is not ready or refuses the connection, others may still accept
  // the call. So the next one is tried without a delay, until each has been tried once.
  if (RejectsWrites(status) && ++rejecting_ < nodes_ && attempts_ < options_.attempts_max) {
    decision.action = RetryDecision::Action::kRetry;
    return decision;
  }
  const bool skips_delay =
      (IsUnready(status) && ++unready_ < nodes_) || (IsRefusal(status) && ++refused_ < nodes_);
  if (!MayRepeat(status, reach)) {
    decision.why = "a retry would not help or would not be safe";
    return decision;
  }
  // A failure takes a token from the budget only if a retry could help and the attempt did more than wait.
  const bool has_only_waited = HasOnlyWaited(status, reach);
  const bool budget_allows = has_only_waited || budget_->OnFailure();
  const int64_t delay_ms =
      has_only_waited ? static_cast<int64_t>(random_() * static_cast<double>(options_.backoff_initial_ms))
                      : NextDelayMs(status);
  const int64_t refusal_end_ms = RefusalEndMs(status, now_ms);
  if (now_ms >= refusal_end_ms) return decision;
  if (deadline_ms_ != kNoDeadline && delay_ms >= deadline_ms_ - now_ms) {
    decision.why = "the timeout leaves no time for another attempt";
  } else if (attempts_ >= options_.attempts_max || !budget_allows) {
    decision.why = WhyNoMoreAttempts();
  } else {
    decision.action = RetryDecision::Action::kRetry;
    decision.delay_ms = skips_delay ? 0 : std::min(delay_ms, refusal_end_ms - now_ms);
  }
  return decision;
}

StreamRetry::StreamRetry(const RetryOptions& options, CallKind kind, size_t nodes, RandomSource random)
    : options_(options), kind_(kind), nodes_(nodes), random_(std::move(random)), budget_(kNoRetryBudget, 1) {
  options_.attempts_max = std::numeric_limits<int>::max();
}

void StreamRetry::Begin(int64_t until_ms) {
  policy_.emplace(options_, kind_, until_ms, &budget_, random_, nodes_);
}

void StreamRetry::OnAnswer(int64_t until_ms) {
  options_.refusal_timeout_ms.reset();
  Begin(until_ms);
}

RetryDecision StreamRetry::OnFailure(const absl::Status& status, Reach reach, int64_t now_ms,
                                     Failover failover) {
  RetryDecision decision = policy_->OnFailure(status, reach, now_ms);
  if (decision.use_next_node && failover == Failover::kAlways) node_ = (node_ + 1) % nodes_;
  return decision;
}

namespace {

int64_t DeadlineMs(std::optional<int64_t> timeout_ms, int64_t now_ms) {
  if (!timeout_ms || *timeout_ms >= kNoDeadline - now_ms) return kNoDeadline;
  return now_ms + *timeout_ms;
}

}  // namespace

Connection::Connection(ConnectionOptions options)
    : options_(std::move(options)),
      budget_(options_.retry.budget_tokens_max, options_.retry.budget_tokens_per_success) {}

CallEnd Connection::Call(const CallSpec& spec, Attempt attempt) {
  TimeSource& time = *options_.time;
  const int64_t started_ms = time.NowMs();
  const auto timeout_ms = spec.timeout_ms ? spec.timeout_ms : options_.timeout_ms;
  RetryOptions retry_options = options_.retry;
  if (has_reached_server_) retry_options.refusal_timeout_ms.reset();  // The server may be restarting.
  RetryPolicy policy(retry_options, spec.kind, DeadlineMs(timeout_ms, started_ms), &budget_, options_.random,
                     options_.nodes.size());
  size_t node = spec.failover == Failover::kNever ? spec.node : current_.load();
  CallEnd call;
  call.status = MakeError(absl::StatusCode::kDeadlineExceeded, "TIMEOUT", "no time is left for an attempt");
  Effect worst = EffectOf(spec.kind, Reach::kNotSent, call.status);
  while (true) {
    const int64_t start_us = time.NowUs();
    const int64_t attempt_timeout_ms = policy.AttemptTimeoutMs(start_us / 1000);
    if (attempt_timeout_ms <= 0) {
      return Finish(spec, std::move(call), worst, "the timeout has passed", time.NowMs() - started_ms);
    }
    const uint64_t clock = clock_.Tick();
    AttemptEnd end = attempt(node, clock, attempt_timeout_ms);
    if (end.server_clock) clock_.Observe(*end.server_clock);
    if (end.reach == Reach::kSent) has_reached_server_ = true;
    const int64_t end_us = time.NowUs();

    RetryDecision decision;
    if (end.status.ok()) {
      policy.OnSuccess();
    } else {
      decision = policy.OnFailure(end.status, end.reach, end_us / 1000);
    }
    const bool retry = decision.action == RetryDecision::Action::kRetry;
    const Effect effect = EffectOf(spec.kind, end.reach, end.status);
    // If a write is known to be done, later errors do not change that.
    const bool keeps_status = call.attempts > 0 && worst == Effect::kDone && effect != Effect::kDone;
    worst = call.attempts == 0 ? effect : std::max(worst, effect);
    if (!keeps_status) call.status = end.status;
    call.node = end.server.empty() ? options_.nodes[node] : end.server;
    ++call.attempts;
    if (options_.observer) {
      options_.observer({spec.method, call.attempts, call.node, end.status, end.reach, end_us - start_us,
                         clock, end.server_clock,
                         retry ? std::optional<int64_t>(decision.delay_ms) : std::nullopt, end.rpcs});
    }
    const bool may_leave = spec.failover == Failover::kAlways ||
                           (spec.failover == Failover::kWithoutEffect && worst == Effect::kNone);
    const size_t next = decision.use_next_node ? MoveOn(node) : node;  // Other calls move on in any case.
    if (may_leave) node = next;
    if (!retry) return Finish(spec, std::move(call), worst, decision.why, end_us / 1000 - started_ms);
    time.SleepMs(decision.delay_ms);
  }
}

size_t Connection::MoveOn(size_t failed) {
  const size_t next = (failed + 1) % options_.nodes.size();
  size_t expected = failed;
  return current_.compare_exchange_strong(expected, next) ? next : expected;
}

CallEnd Connection::Finish(const CallSpec& spec, CallEnd end, Effect worst, absl::string_view why,
                           int64_t elapsed_ms) {
  end.outcome = OutcomeOf(end.status, worst);
  if (end.status.ok()) return end;
  std::string message(end.status.message());
  if (end.attempts != 1 || NodeIsInTrouble(end.status)) {
    absl::StrAppend(&message, " (", end.attempts, end.attempts == 1 ? " attempt" : " attempts", " in ",
                    elapsed_ms, " ms", why.empty() ? "" : "; ", why, ")");
  }
  if (end.outcome == Outcome::kUnknown) {
    absl::StrAppend(&message, "; the ", spec.noun, " may or may not have taken effect");
  }
  const bool needs_request_id = end.outcome == Outcome::kUnknown || end.outcome == Outcome::kPending;
  if (needs_request_id && !spec.request_id.empty())
    absl::StrAppend(&message, ", request id ", spec.request_id);
  if (needs_request_id && spec.failover != Failover::kAlways)
    absl::StrAppend(&message, "; retry it only at the node that may have applied it",
                    spec.failover == Failover::kNever ? "" : ", " + end.node);
  end.status = WithMessage(end.status, message);
  return end;
}

std::string MintRequestId() {
  std::random_device device;  // The kernel's random generator on Linux.
  std::string id;
  for (int i = 0; i < 4; ++i) {
    absl::StrAppend(&id, absl::Hex(static_cast<uint32_t>(device()), absl::kZeroPad8));
  }
  return id;
}

RandomSource MakeRandomSource() {
  struct Generator {
    std::mutex mutex;
    std::mt19937_64 engine{std::random_device{}()};
  };
  auto generator = std::make_shared<Generator>();
  return [generator] {
    std::lock_guard<std::mutex> lock(generator->mutex);
    return std::uniform_real_distribution<double>(0, 1)(generator->engine);
  };
}

}  // namespace lamppost::client
