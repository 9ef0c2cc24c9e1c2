// Derives from the request store's answers whether the store is available.
#ifndef LAMPPOST_SERVICES_RPC_SERVER_STORE_WATCH_H_
#define LAMPPOST_SERVICES_RPC_SERVER_STORE_WATCH_H_

#include <cstddef>
#include <cstdint>
#include <optional>

namespace lamppost::rpc {

enum class StoreState { kAvailable, kUnavailable, kFull };
enum class AnswerKind { kGood, kUnavailable };

// Returns a sentence about a store that is not available, and otherwise "serving".
const char* Describe(StoreState state);

// Never reports kFull, which the engine knows. Pure; not thread-safe. Times are milliseconds of a monotonic
// clock.
class StoreWatch {
 public:
  // The store counts as unavailable after errors or missing answers for this long.
  static constexpr uint64_t kFailureTimeoutMs = 2000;
  // The interval of probes, which detect a failure of the store even if there are no calls.
  static constexpr uint64_t kProbeIntervalMs = 500;

  explicit StoreWatch(uint64_t now_ms) : next_probe_ms_(now_ms + kProbeIntervalMs) {}

  void Submitted(size_t operations, uint64_t now_ms);
  // Reports the answer to an operation.
  void Answered(uint64_t number, AnswerKind kind, uint64_t now_ms);

  // Returns true if a probe is due, which then counts as submitted. Only one probe is in progress at a time.
  bool TakeProbe(uint64_t number, uint64_t now_ms);
  StoreState StateAt(uint64_t now_ms) const;
  // When to check again.
  uint64_t NextMs(uint64_t now_ms) const;

 private:
  size_t in_progress_ = 0;
  // No good answer has arrived since this time, although one was expected.
  std::optional<uint64_t> doubtful_since_ms_;
  uint64_t next_probe_ms_ = 0;
  std::optional<uint64_t> probe_;  // In progress.
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_SERVER_STORE_WATCH_H_
