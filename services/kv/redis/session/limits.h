// The limits of a Redis port. docs/reference/redis.md explains them for users.
//
// A client meets only two of them: the memory of a command, and its time. All others decide when a session
// lets other clients have their turn.
//
// Plain values.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SESSION_LIMITS_H_
#define LAMPPOST_SERVICES_KV_REDIS_SESSION_LIMITS_H_

#include <algorithm>
#include <cstddef>
#include <cstdint>

#include "services/kv/core/failover/options.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/redis/protocol/request_parser.h"

namespace lamppost::kv::redis {

// A job that has run for the following times, in this order:
//
// - pauses, if it is a scan or an EXEC in the read pool;
inline constexpr uint64_t kTurnMs = 2;
// - starts over, if it reads without a pause: first in the read pool, and then on its threads for long reads;
inline constexpr uint64_t kQuickReadMs = 20;
// - starts over once all earlier writes are confirmed, if it runs on the driver's thread and they are not;
inline constexpr uint64_t kQuickWriteMs = 50;
// - fails if the node stops, or if its fail-over has something to decide;
inline constexpr uint64_t kUninterruptedMs = 200;
// - fails if it holds up all writes for a user who may not write;
inline constexpr uint64_t kReadOnlyTimeoutMs = 400;
// - fails. This is the default of --redis-command-timeout.
inline constexpr uint64_t kCommandTimeoutMs = 30'000;

// A client that has closed its connection looks the same as one that has only finished sending, and the
// latter still expects replies. If such a client has waited for this long, it has probably timed out. It then
// gets no further work (Job::MayTake), and its scans fail.
inline constexpr uint64_t kClosedClientWaitMs = 1000;

// A job checks its time about once a millisecond. The rest of a longer interval than this is a pause of its
// thread, and does not count towards kUninterruptedMs.
inline constexpr uint64_t kCheckIntervalMaxMs = 20;

static_assert(kTurnMs < kQuickReadMs && kQuickReadMs < kQuickWriteMs && kQuickWriteMs < kUninterruptedMs &&
              kUninterruptedMs < kReadOnlyTimeoutMs && kReadOnlyTimeoutMs < kCommandTimeoutMs);
static_assert(10 * kCheckIntervalMaxMs <= kUninterruptedMs, "a few pauses do not make a short job long");
static_assert(kQuickReadMs < FailoverOptions{.timeout_ms = FailoverOptions::kTimeoutMinMs}.step_max_ms(),
              "a read does not look like a pause of the process");
static_assert(kUninterruptedMs < FailoverOptions().step_max_ms(),
              "a failover timeout of 2 s runs at full speed between interrupted commands");
static_assert(kUninterruptedMs < FailoverOptions().drain_ms, "a hand-over delivers the error of a command");

// After this many commands, or reads with this cost, a session lets others have the server's thread.
inline constexpr size_t kSliceCommandsMax = 1024;
inline constexpr size_t kSliceWorkNs = 4'000'000;
// A batch takes no further job beyond the first two, and pauses when its jobs have needed the third.
inline constexpr size_t kBatchJobsMax = 1024;
inline constexpr size_t kBatchRequestBytesMax = size_t{1} << 20;
inline constexpr size_t kBatchMemoryBytesMax = size_t{4} << 20;
// While this much is unsent, no further command runs.
inline constexpr size_t kOutputBytesMax = size_t{1} << 20;
inline constexpr size_t kTightOutputBytesMax = size_t{16} << 10;  // Before AUTH, or if memory is tight.
inline constexpr size_t kSubscriberBytesMax = size_t{32} << 20;   // As in Redis.
// While a session is busy, it reads this far ahead.
inline constexpr size_t kReadAheadBytes = size_t{256} << 10;
// A user who may not write has requests of at most this many words, so that no pass over them takes long.
inline constexpr size_t kReadOnlyArgumentsMax = size_t{1} << 20;
// The commands of a MULTI that need their session, such as CONFIG, run without a pause. They have this size
// at most, which suffices for more than a hundred.
inline constexpr size_t kGapBytesMax = size_t{16} << 10;
// The limits of Redis for clients that have not authenticated.
inline constexpr RequestLimits kUnauthenticatedLimits = {.arguments_max = 10, .bytes_max = size_t{16} << 10};
inline constexpr size_t kUnauthenticatedInputBytesMax = 2 * kLineBytesMax;
// The memory for an idle client. The worst case is a replica with TLS to the client and to the primary.
// With OpenSSL 3.6, each of these two connections takes up to 43 KiB.
inline constexpr size_t kIdleClientBytesMax = size_t{64} << 10;
inline constexpr size_t kIdleTlsClientBytesMax = size_t{96} << 10;

// The parts of a command's memory that only its own node holds. CommandBytesMax bounds the rest.
struct MemoryLimits {
  size_t budget_bytes;  // For the buffers of all clients: a quarter of --memory-bytes-max.
  size_t read_threads;

  // Of a request, and of the commands between MULTI and EXEC.
  constexpr size_t request_bytes() const { return budget_bytes / 4; }
  constexpr size_t reply_bytes() const { return budget_bytes / 4; }
  // Of a job that does not run on the driver's thread. Several of them run at once.
  constexpr size_t read_bytes() const { return std::max(reply_bytes(), budget_bytes / read_threads); }
  // Beyond this, further jobs wait until the finished ones have returned to their sessions.
  constexpr size_t finished_bytes() const { return std::min(budget_bytes / 4, 4 * kBatchMemoryBytesMax); }
};

template <size_t kMemoryBytes>
constexpr bool CheckMemoryLimits() {
  constexpr MemoryLimits kLimits = {kMemoryBytes / 4, /*read_threads=*/128};
  static_assert(kLimits.request_bytes() <= kLimits.reply_bytes(), "a value that was written can be read");
  static_assert(kLimits.request_bytes() + kReadAheadBytes + 2 * kLimits.reply_bytes() < kLimits.budget_bytes,
                "no client is closed for one command, although the string of a reply can have spare room");
  static_assert(kBatchRequestBytesMax + kOutputBytesMax < kLimits.request_bytes(), "a pipeline has no limit");
  static_assert(kBatchMemoryBytesMax < kLimits.finished_bytes(), "one pipeline does not stop all others");
  static_assert(kMemoryBytes < (size_t{1} << 30) || kValueBytesMax + kKeyBytesMax < kLimits.request_bytes(),
                "1 GiB suffices for the largest value");
  return true;
}
// The first one is the least --memory-bytes-max.
static_assert(CheckMemoryLimits<size_t{128} << 20>() && CheckMemoryLimits<size_t{1} << 30>());

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SESSION_LIMITS_H_
