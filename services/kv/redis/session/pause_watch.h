// Notices that the process has stood still, for example after SIGSTOP. In the meantime, its clients may have
// moved to another node, so their old commands must not run.
//
// The server's thread calls Observe at least every kTickMs. So a pause of less than the timeout never counts,
// and one that exceeds it by kTickMs always does. Times are those of MonotonicMs.
//
// The const functions are thread-safe. The others belong to the server's thread.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SESSION_PAUSE_WATCH_H_
#define LAMPPOST_SERVICES_KV_REDIS_SESSION_PAUSE_WATCH_H_

#include <atomic>
#include <cstdint>

namespace lamppost::kv::redis {

class PauseWatch {
 public:
  static constexpr uint64_t kTickMs = 500;

  explicit PauseWatch(uint64_t timeout_ms) : timeout_ms_(timeout_ms) {}

  // Returns the length of the pause that ends now, or 0.
  uint64_t Observe(uint64_t now_ms) {
    const uint64_t awake_ms = awake_ms_;
    if (now_ms == awake_ms) return 0;
    const bool has_paused = IsPause(awake_ms, now_ms);
    if (has_paused) ++pauses_;
    awake_ms_ = now_ms;
    return has_paused ? now_ms - awake_ms : 0;
  }
  // For long work between two calls of Observe. Leaves a pause to the next one.
  void NoteProgress(uint64_t now_ms) {
    if (awake_ms_ != 0 && !IsPause(awake_ms_, now_ms)) awake_ms_ = now_ms;
  }
  // The time until the next Observe is no pause.
  void Stop() { awake_ms_ = 0; }

  uint64_t pauses() const { return pauses_; }
  // Whether there has been a pause since pauses() had this value, even if Observe has not seen it yet.
  bool HasPausedSince(uint64_t pauses, uint64_t now_ms) const {
    return IsPause(awake_ms_, now_ms) || pauses_ != pauses;
  }

 private:
  bool IsPause(uint64_t awake_ms, uint64_t now_ms) const {
    return awake_ms != 0 && now_ms > awake_ms + kTickMs + timeout_ms_;
  }

  const uint64_t timeout_ms_;
  std::atomic<uint64_t> awake_ms_{0};
  std::atomic<uint64_t> pauses_{0};
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SESSION_PAUSE_WATCH_H_
