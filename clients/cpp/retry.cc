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

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/common/error.h"

namespace lamppost::client {
namespace {

constexpr absl::string_view kNodeMark = "@node-";
constexpr size_t kNodeHashDigits = 8;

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

// Whether the node rejects every write, or is no such server at all, while others may accept the call.
bool RejectsWrites(const absl::Status& status) {
  const std::string reason = ErrorReason(status);
  return reason == "NODE_REMOVED" || reason == "DISK_FULL" ||
         (reason.empty() && absl::IsUnimplemented(status));
}

// Whether the node cannot answer yet, while others may be able to.
bool IsUnready(const absl::Status& status) {
  const std::string reason = ErrorReason(status);
  return reason == "STARTING" || reason == "REFILLING" || reason == "NOT_A_MEMBER" ||
         reason == "SESSION_AHEAD";
}

// Returns how the connection has failed, as AsRefusal and AsProxyFailure have noted it.
std::string ConnectionFailureOf(const absl::Status& status) {
  return ErrorMetadata(status)["connection"];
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

bool IsUnanswered(const absl::Status& status) {
  return !status.ok() && ErrorReason(status).empty();
}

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
  return ConnectionFailureOf(status) == "refused";
}

absl::Status AsProxyFailure(absl::Status status) {
  return WithMetadata(std::move(status), "connection", "proxy");
}

bool IsProxyFailure(const absl::Status& status) {
  return ConnectionFailureOf(status) == "proxy";
}

RetryDecision UnlessDiverted(RetryDecision decision, const absl::Status& status) {
  if (decision.action == RetryDecision::Action::kStop || !IsProxyFailure(status)) return decision;
  decision.action = RetryDecision::Action::kStop;
  decision.why = "the proxy might pass a retry on to another node";
  return decision;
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
  if (RejectsWrites(status)) ++rejecting_;
  if (RejectsWrites(status) && rejecting_ < nodes_ && attempts_ < options_.attempts_max) {
    decision.action = RetryDecision::Action::kRetry;
    return decision;
  }
  bool skips_delay = false;
  if (IsUnready(status)) {
    ++unready_;
    skips_delay = unready_ < nodes_;
  }
  if (IsRefusal(status) && !skips_delay) {
    ++refused_;
    skips_delay = refused_ < nodes_;
  }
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
  has_answer_ = true;
  Begin(until_ms);
}

RetryDecision StreamRetry::OnFailure(const absl::Status& status, Reach reach, int64_t now_ms,
                                     Failover failover) {
  // A write can be too large for gRPC, although earlier ones were not.
  const bool is_too_large = kind_ != CallKind::kRead && absl::IsResourceExhausted(status);
  const bool is_interruption = has_answer_ && IsUnanswered(status) && !is_too_large;
  RetryDecision decision =
      policy_->OnFailure(is_interruption ? absl::UnavailableError("") : status, reach, now_ms);
  if (failover == Failover::kNever) decision = UnlessDiverted(std::move(decision), status);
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
      quiet_at_ms_(options_.nodes.size()),
      budget_(options_.retry.budget_tokens_max, options_.retry.budget_tokens_per_success) {
  for (std::atomic<int64_t>& quiet_at_ms : quiet_at_ms_) quiet_at_ms = kNoDeadline;
}

CallEnd Connection::Call(const CallSpec& spec, Attempt attempt) {
  TimeSource& time = *options_.time;
  const int64_t started_ms = time.NowMs();
  const auto timeout_ms = spec.timeout_ms ? spec.timeout_ms : options_.timeout_ms;
  RetryOptions retry_options = options_.retry;
  if (has_reached_server_) retry_options.refusal_timeout_ms.reset();  // The server may be restarting.
  const int64_t deadline_ms = DeadlineMs(timeout_ms, started_ms);
  RetryPolicy policy(retry_options, spec.kind, deadline_ms, &budget_, options_.random, options_.nodes.size());
  size_t node = spec.failover == Failover::kNever ? spec.node : FirstNode(deadline_ms);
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
    const bool would_stay = spec.failover == Failover::kWithoutEffect && worst == Effect::kNone;
    AttemptEnd end = would_stay ? ProbeAndAttempt(attempt, node, clock, attempt_timeout_ms)
                                : attempt(node, clock, attempt_timeout_ms);
    if (end.server_clock) clock_.Observe(*end.server_clock);
    if (end.reach == Reach::kSent) has_reached_server_ = true;
    const int64_t end_us = time.NowUs();
    if (end.reach == Reach::kSent && !IsUnanswered(end.status)) quiet_at_ms_[node] = end_us / 1000 + kQuietMs;

    RetryDecision decision;
    if (end.status.ok()) {
      policy.OnSuccess();
      if (call.attempts > 0 && node < current_) current_ = node;  // The node has recovered.
    } else {
      decision = policy.OnFailure(end.status, end.reach, end_us / 1000);
      if (spec.failover != Failover::kAlways && end.reach == Reach::kSent)
        decision = UnlessDiverted(std::move(decision), end.status);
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
                         retry ? std::optional<int64_t>(decision.delay_ms) : std::nullopt});
    }
    const bool may_leave = spec.failover == Failover::kAlways ||
                           (spec.failover == Failover::kWithoutEffect && worst == Effect::kNone);
    // Other calls leave a failing node at once, even if this call has to stay.
    const size_t next = decision.use_next_node || NodeIsInTrouble(end.status) ? MoveOn(node) : node;
    if (decision.use_next_node && may_leave) node = next;
    if (!retry) return Finish(spec, std::move(call), worst, decision.why, end_us / 1000 - started_ms);
    time.SleepMs(decision.delay_ms);
  }
}

AttemptEnd Connection::ProbeAndAttempt(Attempt attempt, size_t node, uint64_t clock, int64_t timeout_ms) {
  const int64_t start_ms = options_.time->NowMs();
  if (options_.probe && options_.nodes.size() > 1 && start_ms >= quiet_at_ms_[node]) {
    const absl::Status status = options_.probe(node, Probe::kResponds, timeout_ms / 2);
    if (NodeIsInTrouble(status)) return {status, Reach::kNotSent};
  }
  return attempt(node, clock, std::max<int64_t>(1, start_ms + timeout_ms - options_.time->NowMs()));
}

size_t Connection::MoveOn(size_t failed) {
  const size_t next = (failed + 1) % options_.nodes.size();
  size_t expected = failed;
  if (!current_.compare_exchange_strong(expected, next)) return expected;
  probe_at_ms_ = options_.time->NowMs() + kProbeIntervalMs;
  return next;
}

size_t Connection::FirstNode(int64_t deadline_ms) {
  const size_t current = current_;
  if (current == 0 || !options_.probe) return current;
  const int64_t now_ms = options_.time->NowMs();
  int64_t due_ms = probe_at_ms_;
  if (now_ms < due_ms || !probe_at_ms_.compare_exchange_strong(due_ms, now_ms + kProbeIntervalMs))
    return current;
  // The probes leave at least half of the time for the call.
  const int64_t timeout_ms =
      std::min(kProbeTimeoutMs, (deadline_ms - now_ms) / static_cast<int64_t>(2 * current));
  for (size_t node = 0; node < current; ++node) {
    const absl::Status status = options_.probe(node, Probe::kHasCaughtUp, timeout_ms);
    if (IsUnanswered(status) || NodeIsInTrouble(status)) continue;
    current_ = node;
    return node;
  }
  return current;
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
  if (needs_request_id && !spec.request_id.empty()) {
    const bool names_node = spec.failover == Failover::kWithoutEffect;
    absl::StrAppend(&message, ", request id ",
                    names_node ? RequestIdAt(spec.request_id, end.node) : spec.request_id);
  }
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

std::string RequestIdAt(absl::string_view request_id, absl::string_view node) {
  // FNV-1a, which is the same in every process. The address itself could exceed the length of an id.
  uint32_t hash = 2166136261;
  for (const char c : node) hash = (hash ^ static_cast<uint8_t>(c)) * 16777619;
  return absl::StrCat(request_id, kNodeMark, absl::Hex(hash, absl::kZeroPad8));
}

absl::string_view WithoutNode(absl::string_view request_id) {
  const size_t suffix_bytes = kNodeMark.size() + kNodeHashDigits;
  if (request_id.size() <= suffix_bytes) return request_id;
  const size_t start = request_id.size() - suffix_bytes;
  return absl::StartsWith(request_id.substr(start), kNodeMark) ? request_id.substr(0, start) : request_id;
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
