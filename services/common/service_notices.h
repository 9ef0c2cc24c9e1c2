// Notifies systemd about a service of Type=notify: readiness, status and watchdog. Does nothing without
// systemd (no NOTIFY_SOCKET).
//
//   ServiceNotices notices;             // Before any other thread starts.
//   notices.Alive(kReady, now_ms, "");  // Often, from the thread that the watchdog should monitor.
//
// Speaks the protocol of sd_notify(3), so that the programs also run without libsystemd. Thread-safe.
#ifndef LAMPPOST_SERVICES_COMMON_SERVICE_NOTICES_H_
#define LAMPPOST_SERVICES_COMMON_SERVICE_NOTICES_H_

#include <cstdint>
#include <optional>
#include <string>

#include "absl/base/thread_annotations.h"
#include "absl/strings/string_view.h"
#include "absl/synchronization/mutex.h"

namespace lamppost {

class ServiceNotices {
 public:
  enum class Readiness { kNotYet, kReady };

  // The boot and package upgrades wait for the start of a service, so the start ends after this time even if
  // the service is not ready. Until the service is ready, its status then begins with "not ready: ".
  static constexpr uint64_t kStartMsMax = 60'000;

  // Reads the environment variables of systemd.
  ServiceNotices();

  // Reports that the calling thread is making progress. Feeds the watchdog four times per period; during
  // the start, asks for more time at the same rate. The first kReady, or kStartMsMax after the first call,
  // makes the service active for good. Sends a changed status at once. now_ms: monotonic. Only blocks on
  // systemd's socket.
  void Alive(Readiness readiness, uint64_t now_ms, absl::string_view status) ABSL_LOCKS_EXCLUDED(mutex_);

  // Suspends the watchdog until the next Alive.
  void SuspendWatchdog(absl::string_view status) ABSL_LOCKS_EXCLUDED(mutex_);

  // Announces an orderly shutdown that may take up to stop_ms. Later calls have no effect.
  void Stopping(uint64_t stop_ms) ABSL_LOCKS_EXCLUDED(mutex_);

 private:
  enum class Phase { kStarting, kActiveButNotReady, kReady };

  // Both return a part of the message to systemd, with one assignment per line.
  std::string StateMessage(Readiness readiness, uint64_t now_ms) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  std::string StatusMessage(absl::string_view status) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void Send(const std::string& message) const;

  const std::string socket_;    // Empty without systemd.
  const uint64_t watchdog_us_;  // 0: no watchdog.

  absl::Mutex mutex_;
  Phase phase_ ABSL_GUARDED_BY(mutex_) = Phase::kStarting;
  std::optional<uint64_t> first_alive_ms_ ABSL_GUARDED_BY(mutex_);
  bool watchdog_suspended_ ABSL_GUARDED_BY(mutex_) = false;
  bool stopping_ ABSL_GUARDED_BY(mutex_) = false;
  uint64_t next_ms_ ABSL_GUARDED_BY(mutex_) = 0;
  std::string status_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_COMMON_SERVICE_NOTICES_H_
