// Process-wide services for main(): signals, notices to systemd, and resource limits.
#ifndef LAMPPOST_SERVICES_COMMON_PROCESS_H_
#define LAMPPOST_SERVICES_COMMON_PROCESS_H_

#include <cstddef>
#include <cstdint>
#include <string>

#include "absl/base/thread_annotations.h"
#include "absl/strings/string_view.h"
#include "absl/synchronization/mutex.h"

namespace lamppost {

// Waits for SIGTERM or SIGINT. The first signal asks for an orderly shutdown, the second one ends the
// process.
//
//   SignalWaiter signals;  // First statement in main().
//   ...                    // Start the server.
//   if (signals.Wait() == SignalWaiter::Woken::kBySignal) server.Drain(10'000);
class SignalWaiter {
 public:
  enum class Woken { kBySignal, kByProgram };
  // The effect of a second signal: it ends the process at once, or it is queued like the first one, for
  // programs that finish quickly.
  enum class Second { kEndsAtOnce, kWaits };

  // Blocks both signals in this thread and in all threads that it starts later, so create it before gRPC or
  // any other thread starts. Child processes inherit the block and must unblock the signals. Aborts if the
  // process has no file descriptors left.
  explicit SignalWaiter(Second second = Second::kEndsAtOnce);
  ~SignalWaiter();
  SignalWaiter(const SignalWaiter&) = delete;
  SignalWaiter& operator=(const SignalWaiter&) = delete;

  // Returns at the first signal or after Wake. From then on, a signal has its default effect again and ends
  // the process, unless kWaits is set. Call it on the thread that created this object.
  Woken Wait();

  // As Wait, but after a Wake (kByProgram) signals stay queued and the function may be called again.
  Woken WaitOrWake();

  // Ends a present or future Wait or WaitOrWake without a signal. For a program that cannot continue.
  // Thread-safe.
  void Wake();

 private:
  void UnblockSignals() const;

  const Second second_;
  int signal_fd_;
  int wake_fd_;
};

// Notifies systemd about a service of Type=notify: readiness, status and watchdog. Does nothing without
// systemd (no NOTIFY_SOCKET).
//
//   ServiceNotices notices;             // Before any other thread starts.
//   notices.Alive(kReady, now_ms, "");  // Often, from the thread that the watchdog should monitor.
//
// Speaks the protocol of sd_notify(3), so that the programs also run without libsystemd. Thread-safe.
class ServiceNotices {
 public:
  enum class Readiness { kNotYet, kReady };

  // Reads the environment variables of systemd.
  ServiceNotices();
  ServiceNotices(const ServiceNotices&) = delete;
  ServiceNotices& operator=(const ServiceNotices&) = delete;

  // Reports that the calling thread is making progress. Feeds the watchdog four times per period; until the
  // service is ready, asks for more start-up time at the same rate. The first kReady makes the service active
  // for good. Sends a changed status at once. now_ms: monotonic. Only blocks on systemd's socket.
  void Alive(Readiness readiness, uint64_t now_ms, absl::string_view status) ABSL_LOCKS_EXCLUDED(mutex_);

  // Suspends the watchdog until the next Alive.
  void SuspendWatchdog(absl::string_view status) ABSL_LOCKS_EXCLUDED(mutex_);

  // Announces an orderly shutdown that may take up to stop_ms. Later calls have no effect.
  void Stopping(uint64_t stop_ms) ABSL_LOCKS_EXCLUDED(mutex_);

 private:
  // Both return a part of the message to systemd, with one assignment per line.
  std::string StateMessage(Readiness readiness, uint64_t now_ms) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  std::string StatusMessage(absl::string_view status) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void Send(const std::string& message) const;

  const std::string socket_;    // Empty without systemd.
  const uint64_t watchdog_us_;  // 0: no watchdog.

  absl::Mutex mutex_;
  bool ready_ ABSL_GUARDED_BY(mutex_) = false;
  bool watchdog_suspended_ ABSL_GUARDED_BY(mutex_) = false;
  bool stopping_ ABSL_GUARDED_BY(mutex_) = false;
  uint64_t next_ms_ ABSL_GUARDED_BY(mutex_) = 0;
  std::string status_ ABSL_GUARDED_BY(mutex_);
};

// Resource limits of the process, and its current memory use.

// The resident memory of this process.
uint64_t ResidentBytes();

// The memory that this process may use: that of the machine, or the lowest limit of its control group and the
// groups above it if that is lower. root: contains /proc and /sys; tests pass a directory.
uint64_t AllowedBytes(const std::string& root = "");

// The number of descriptors (files and sockets) that this process may open. Raises the soft limit as far as
// the hard limit allows, up to 65,536. A server divides them so that no part can exhaust another's share:
// half for client connections, a quarter for programs that run functions, an eighth for the store's tables,
// and the rest for everything else, such as logs and connections to peers.
size_t DescriptorsMax();

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_COMMON_PROCESS_H_
