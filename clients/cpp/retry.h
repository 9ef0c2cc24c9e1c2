// The retry loop: makes attempts at one node after another until one succeeds, a retry is pointless, or the
// time is up. Callers define the attempts; this module only knows the nodes' names and order.
//
// gRPC's own retries depend only on the status code. If a write has no request id, they could apply it twice.
#ifndef LAMPPOST_CLIENTS_CPP_RETRY_H_
#define LAMPPOST_CLIENTS_CPP_RETRY_H_

#include <algorithm>
#include <atomic>
#include <bitset>
#include <chrono>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <limits>
#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <thread>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/strings/string_view.h"
#include "services/clock/clock.h"

namespace lamppost::client {

// The outcome of a call for its caller.
enum class Outcome {
  kDone,     // A server has answered: the call has taken effect.
  kFailed,   // The call has not taken effect and will not.
  kUnknown,  // The write may have taken effect, or may still do so. Retry with its request id to find out.
  kPending,  // The write is done at one node, but not known to be at the requested number of replicas.
};

// "done", "failed", "unknown" or "pending".
absl::string_view ToString(Outcome outcome);

// Whether a call can be repeated.
enum class CallKind {
  kRead,             // Changes nothing.
  kRepeatableWrite,  // Has a request id, so a repeated write is applied once.
  kResumedWrite,     // Has a request id that an earlier call may have used, so the write may already be done.
  kSingleWrite,      // Has no request id, so a repeated write may be applied twice.
};

// Whether a retry may go to another node. That node may not know the request id yet, and apply the write
// again. This is harmless for a Put, but an increment would count twice, and a condition would fail.
enum class Failover {
  kAlways,
  kWithoutEffect,  // Only while no attempt can have had an effect.
  kNever,
};

// How far an attempt got.
enum class Reach {
  kNotSent,  // No connection, so nothing was sent.
  kSent,     // The request may have reached a server.
};

// The effect that an attempt may have had.
enum class Effect { kNone, kPossible, kDone };

// Whether this is an error of gRPC or of a proxy. All errors of a Lamppost server have a reason.
bool IsUnanswered(const absl::Status& status);

// Whether a server uses this code to reject a request before processing it.
bool IsAdmissionError(absl::StatusCode code);

// Evaluates the status of an attempt. A request had no effect if it was not sent, or if the server rejected
// it: with a code such as INVALID_ARGUMENT, or with UNAVAILABLE and a Lamppost reason. There are exceptions:
// after STORAGE_FAILED the write may be on disk, after RUN_INTERRUPTED the function had started, and after
// REPLICAS_PENDING the write is done. After any other error, the request may have had an effect.
//
// For a resumed write, only errors about the request itself exclude an effect. If the server is unreachable
// or overloaded, or answers REQUEST_ID_EXPIRED, the earlier call with this id may still have had an effect.
Effect EffectOf(CallKind kind, Reach reach, const absl::Status& status);

// Returns the outcome of a call from the last status and the greatest effect of all attempts.
Outcome OutcomeOf(const absl::Status& status, Effect worst);

inline constexpr int64_t kNoDeadline = std::numeric_limits<int64_t>::max();

// How to treat an attempt that has timed out.
enum class SlowAttempt {
  kFailure,  // As a failure.
  kWait,     // Not as a failure: the next attempt joins the same request.
};

inline constexpr double kNoRetryBudget = std::numeric_limits<double>::infinity();

struct RetryOptions {
  int64_t attempt_timeout_ms = 2000;
  int attempts_max = 32;  // Including the first one; at least 1.
  int64_t backoff_initial_ms = 50;
  int64_t backoff_max_ms = 2000;
  double backoff_factor = 2;
  // The size of the budget that all calls of a client share; see RetryBudget. kNoRetryBudget: unlimited.
  double budget_tokens_max = 20;
  double budget_tokens_per_success = 0.1;
  // kWait: the attempt costs no token, and the next one follows within backoff_initial_ms.
  SlowAttempt slow_attempt = SlowAttempt::kFailure;
  // How long to retry if this client has never reached a server and all connections are refused, which
  // indicates a wrong address. Unset: as long as after other failures.
  std::optional<int64_t> refusal_timeout_ms;
};

// A token bucket: a failed attempt takes a token, and a successful one returns a part of a token. While less
// than half of the tokens are left, nothing is retried, so that retries do not overload a failing server.
// Thread-safe.
class RetryBudget {
 public:
  RetryBudget(double tokens_max, double tokens_per_success)
      : tokens_max_(tokens_max), tokens_per_success_(tokens_per_success), tokens_(tokens_max) {}

  void OnSuccess();
  // Returns whether a retry is allowed.
  bool OnFailure();
  // Counts the latest attempts, 64 at most.
  struct Recent {
    size_t failures = 0;
    size_t attempts = 0;
  };
  Recent recent() const;
  double tokens() const;

 private:
  const double tokens_max_;
  const double tokens_per_success_;
  mutable std::mutex mutex_;
  double tokens_;
  std::bitset<64> failed_;  // The latest attempts, the newest first.
  size_t attempts_ = 0;     // At most failed_.size().
};

// Uniform in [0, 1). Must be thread-safe if several threads share the client.
using RandomSource = std::function<double()>;

// Marks an error as a refused connection: there is no server at the address, the name is unknown, or the
// certificates do not match. A quick retry only helps if the server is starting.
absl::Status AsRefusal(absl::Status status);
bool IsRefusal(const absl::Status& status);

// Marks an error as a call that a proxy has broken off. The proxy may pass a retry on to another node.
absl::Status AsProxyFailure(absl::Status status);
bool IsProxyFailure(const absl::Status& status);

struct RetryDecision {
  enum class Action { kRetry, kStop };

  Action action = Action::kStop;
  int64_t delay_ms = 0;        // kRetry: the delay before the next attempt.
  std::string why;             // kStop: the reason, for error messages. Empty if the status explains it.
  bool use_next_node = false;  // Whether the next attempt, or the next call after kStop, uses the next node.
};

// Returns the decision for a write that must stay with its node: a retry only if no proxy can divert it.
RetryDecision UnlessDiverted(RetryDecision decision, const absl::Status& status);

// Decides whether, when and at which node to repeat a failed attempt of one call. The caller sleeps. Not
// thread-safe.
//
// Times are milliseconds of one monotonic clock (TimeSource).
class RetryPolicy {
 public:
  // deadline_ms limits the whole call including delays; kNoDeadline: only attempts_max does. `budget` must
  // outlive this object. nodes: the number of nodes.
  RetryPolicy(const RetryOptions& options, CallKind kind, int64_t deadline_ms, RetryBudget* budget,
              RandomSource random, size_t nodes = 1);

  // The time for the next attempt: the attempt timeout or the remaining time, whichever is less; 0 if there
  // is none.
  int64_t AttemptTimeoutMs(int64_t now_ms) const;

  // Call exactly one of these two after every attempt.
  void OnSuccess();
  RetryDecision OnFailure(const absl::Status& status, Reach reach, int64_t now_ms);

  // The number of failed attempts.
  int attempts() const { return attempts_; }

 private:
  // Returns whether to use the next node from now on. If a write may have had an effect, its first retry goes
  // to the same node, because the others may not know the request id yet.
  bool ShouldLeaveNode(const absl::Status& status, Reach reach);
  bool MayRepeat(const absl::Status& status, Reach reach) const;
  bool HasOnlyWaited(const absl::Status& status, Reach reach) const;
  // Returns the delay that the server has requested, plus exponential back-off with full jitter.
  int64_t NextDelayMs(const absl::Status& status);
  // Returns the time limit of a call whose attempts were all refused; kNoDeadline after any other failure.
  int64_t RefusalEndMs(const absl::Status& status, int64_t now_ms);
  std::string WhyNoMoreAttempts() const;

  const RetryOptions options_;
  const CallKind kind_;
  const int64_t deadline_ms_;
  RetryBudget* const budget_;
  const RandomSource random_;
  const size_t nodes_;
  int attempts_ = 0;
  size_t rejecting_ = 0;        // Attempts at nodes that reject all writes.
  size_t unready_ = 0;          // Attempts at nodes that are not ready, or are behind the session.
  size_t refused_ = 0;          // Attempts without a server at the address.
  bool has_kept_node_ = false;  // The latest failure may have had an effect, and its node is tried again.
  double backoff_ms_;
  std::optional<int64_t> refusal_end_ms_;  // Unset before the first failure.
};

// Decides when and where to reopen a broken stream. A series of failures ends with the next answer. Each
// series has its own limit and back-off (RetryPolicy). The caller sleeps.
//
// Call Begin first. Not thread-safe. Times are those of the TimeSource.
class StreamRetry {
 public:
  // nodes: the number of nodes.
  StreamRetry(const RetryOptions& options, CallKind kind, size_t nodes, RandomSource random);

  // The node for the next stream.
  size_t node() const { return node_; }
  // The number of failures in this series.
  int attempts() const { return policy_->attempts(); }

  // Starts a new series without failures, which may last until this time. kNoDeadline: without a limit.
  void Begin(int64_t until_ms);
  // As Begin, after an answer. From now on, a node that refuses connections counts as restarting, and so does
  // a node in whose place a proxy or another server rejects the stream.
  void OnAnswer(int64_t until_ms);
  // The time for the next connection attempt; 0 if there is none left.
  int64_t ConnectTimeoutMs(int64_t now_ms) const { return policy_->AttemptTimeoutMs(now_ms); }
  // failover: kAlways or kNever.
  RetryDecision OnFailure(const absl::Status& status, Reach reach, int64_t now_ms,
                          Failover failover = Failover::kAlways);

 private:
  RetryOptions options_;
  const CallKind kind_;
  const size_t nodes_;
  const RandomSource random_;
  RetryBudget budget_;  // For this stream only, and unlimited, because each series has a time limit.
  std::optional<RetryPolicy> policy_;
  bool has_answer_ = false;
  size_t node_ = 0;
};

// The result of an attempt.
struct AttemptEnd {
  absl::Status status;
  Reach reach = Reach::kSent;
  std::optional<uint64_t> server_clock = {};  // From the response, or from the trailers of an error.
  std::string server = {};  // The answering server, if a node's name stands for several servers.
};

// An attempt as reported to an observer at its end.
struct AttemptReport {
  absl::string_view method;  // "Put", "Get", …
  int number = 0;            // From 1.
  absl::string_view node;    // host:port.
  absl::Status status;
  Reach reach = Reach::kSent;
  int64_t elapsed_us = 0;
  uint64_t clock_sent = 0;
  std::optional<uint64_t> clock_received;
  std::optional<int64_t> retry_after_ms;  // Unset: this was the last attempt.
};

// Called after each attempt, on the thread that makes the attempts. Must be thread-safe if several threads
// share the client.
using AttemptObserver = std::function<void(const AttemptReport&)>;

// The time source of the retry loop. Tests replace it. Implementations must be thread-safe.
class TimeSource {
 public:
  virtual ~TimeSource() = default;
  // Monotonic, with any origin.
  virtual int64_t NowUs() = 0;
  virtual void SleepMs(int64_t duration_ms) = 0;

  int64_t NowMs() { return NowUs() / 1000; }
};

// The steady clock, which changes of the wall clock do not affect.
class SteadyTimeSource final : public TimeSource {
 public:
  int64_t NowUs() override {
    return std::chrono::duration_cast<std::chrono::microseconds>(
               std::chrono::steady_clock::now().time_since_epoch())
        .count();
  }
  void SleepMs(int64_t duration_ms) override {
    std::this_thread::sleep_for(std::chrono::milliseconds(duration_ms));
  }
};

// A client's Lamport clock. A client writes no data itself, so its clock needs neither reservations nor a
// disk. It carries counters from one node to the next, so that a write at B after an answer from A gets the
// higher timestamp. Thread-safe and lock-free.
class ClientClock {
 public:
  // Returns the counter of an outgoing message.
  uint64_t Tick() { return counter_.fetch_add(1, std::memory_order_acq_rel) + 1; }

  // Handles an answer: the counter becomes max(local, remote) + 1. Ignores counters that no node can have.
  void Observe(uint64_t remote) {
    uint64_t now = counter_.load(std::memory_order_relaxed);
    uint64_t next;
    do {
      next = (remote > LamportClock::kCounterMax ? now : std::max(now, remote)) + 1;
    } while (!counter_.compare_exchange_weak(now, next, std::memory_order_acq_rel));
  }

  uint64_t now() const { return counter_.load(std::memory_order_acquire); }

 private:
  std::atomic<uint64_t> counter_{0};
};

// The question of a probe.
enum class Probe {
  kResponds,
  kHasCaughtUp,  // Whether the node also has all data that the client has seen at other nodes.
};

// Makes a cheap read at a node. Must be thread-safe.
using ProbeFn = std::function<absl::Status(size_t node, Probe probe, int64_t timeout_ms)>;

struct ConnectionOptions {
  std::vector<std::string> nodes;     // Their names, in order of preference; at least one.
  std::optional<int64_t> timeout_ms;  // For calls without their own.
  RetryOptions retry;
  AttemptObserver observer;          // May be empty.
  std::shared_ptr<TimeSource> time;  // Required.
  RandomSource random;               // Required.
  ProbeFn probe;                     // Empty: no probes, so calls never return to an earlier node.
};

struct CallSpec {
  absl::string_view method;
  CallKind kind = CallKind::kRead;
  // For calls that change something. Only used in messages. With Failover::kWithoutEffect, attempts must send
  // RequestIdAt(request_id, node).
  std::string request_id;
  std::optional<int64_t> timeout_ms;  // Unset: the connection's.
  absl::string_view noun = "write";   // For messages: "the write may or may not have taken effect".
  Failover failover = Failover::kAlways;
  size_t node = 0;  // The only node to use with Failover::kNever.
};

struct CallEnd {
  // The status of the last attempt. The message also contains the number of attempts, the reason to stop,
  // and, if the outcome is unknown, the request id.
  absl::Status status;
  Outcome outcome = Outcome::kFailed;
  int attempts = 0;
  std::string node;  // The node that was used last.
};

// Makes calls to a list of nodes, with retries and fail-over. Thread-safe.
//
// Calls begin at the current node. While that is not the first one, one call every kProbeIntervalMs first
// probes the nodes before it, and the first node that has caught up becomes the current one.
//
// A write with Failover::kWithoutEffect could not leave a node that hangs. So if there is another node, it
// first probes a node that has not answered for kQuietMs.
class Connection {
 public:
  // Makes an attempt at options.nodes[node]. `clock` must be sent with the request.
  using Attempt = absl::FunctionRef<AttemptEnd(size_t node, uint64_t clock, int64_t timeout_ms)>;

  static constexpr int64_t kQuietMs = 100;
  static constexpr int64_t kProbeIntervalMs = 5000;
  static constexpr int64_t kProbeTimeoutMs = 250;  // For each node.

  explicit Connection(ConnectionOptions options);

  CallEnd Call(const CallSpec& spec, Attempt attempt);

  ClientClock& clock() { return clock_; }
  const ClientClock& clock() const { return clock_; }

 private:
  // Makes the next node the first choice of future calls, unless another thread has already done so.
  size_t MoveOn(size_t failed);
  // Returns the node for the first attempt of a call with this deadline. Probes other nodes if that is due.
  size_t FirstNode(int64_t deadline_ms);
  // Makes the attempt, unless the node has been quiet and does not respond to a probe.
  AttemptEnd ProbeAndAttempt(Attempt attempt, size_t node, uint64_t clock, int64_t timeout_ms);
  CallEnd Finish(const CallSpec& spec, CallEnd end, Effect worst, absl::string_view why, int64_t elapsed_ms);

  const ConnectionOptions options_;
  std::atomic<size_t> current_{0};
  std::atomic<int64_t> probe_at_ms_{0};
  // For each node, the time from which it counts as quiet. kNoDeadline until its first answer, because a new
  // connection already shows that the node responds.
  std::vector<std::atomic<int64_t>> quiet_at_ms_;
  std::atomic<bool> has_reached_server_{false};
  RetryBudget budget_;
  ClientClock clock_;
};

// Returns 32 hexadecimal digits from the operating system's generator, unique for each write. Thread-safe.
std::string MintRequestId();

// Returns the request id with a suffix that stands for the node (host:port), so that a caller who repeats the
// write with this id reaches the same node.
std::string RequestIdAt(absl::string_view request_id, absl::string_view node);
// Returns the request id without the suffix of RequestIdAt, or unchanged if it has none.
absl::string_view WithoutNode(absl::string_view request_id);

// Returns a fast, thread-safe generator for jitter, seeded by the operating system.
RandomSource MakeRandomSource();

}  // namespace lamppost::client

#endif  // LAMPPOST_CLIENTS_CPP_RETRY_H_
