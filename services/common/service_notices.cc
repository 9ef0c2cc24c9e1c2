#include "services/common/service_notices.h"

#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include <cstddef>
#include <cstdint>
#include <cstdlib>
#include <string>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"

namespace lamppost {
namespace {

constexpr uint64_t kUsPerMs = 1000;
// The extension of the start-up time limit that a starting service requests from systemd.
constexpr uint64_t kStartExtensionMs = 30'000;
// Requests for more time and watchdog messages are repeated this often before the previous one runs out.
constexpr uint64_t kMessagesPerPeriod = 4;

std::string Variable(const char* name) {
  const char* value = std::getenv(name);
  return value == nullptr ? "" : value;
}

// Returns 0 if there is no watchdog, or if it monitors another process. See sd_watchdog_enabled(3).
uint64_t WatchdogUs() {
  const std::string pid = Variable("WATCHDOG_PID");
  if (!pid.empty() && pid != absl::StrCat(getpid())) return 0;
  uint64_t period_us = 0;
  return absl::SimpleAtoi(Variable("WATCHDOG_USEC"), &period_us) ? period_us : 0;
}

}  // namespace

ServiceNotices::ServiceNotices() : socket_(Variable("NOTIFY_SOCKET")), watchdog_us_(WatchdogUs()) {}

// A failed notification is not worth stopping the service for.
void ServiceNotices::Send(const std::string& message) const {
  sockaddr_un address{};
  if (message.empty() || socket_.size() >= sizeof(address.sun_path)) return;
  address.sun_family = AF_UNIX;
  socket_.copy(address.sun_path, socket_.size());
  if (address.sun_path[0] == '@') address.sun_path[0] = '\0';  // The abstract namespace of unix(7).
  const auto address_bytes = static_cast<socklen_t>(offsetof(sockaddr_un, sun_path) + socket_.size());
  const int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
  if (fd < 0) return;
  sendto(fd, message.data(), message.size(), MSG_NOSIGNAL, reinterpret_cast<sockaddr*>(&address),
         address_bytes);
  close(fd);
}

std::string ServiceNotices::StatusMessage(absl::string_view status) {
  if (status == status_) return "";
  status_ = std::string(status);
  return absl::StrCat("STATUS=", status_, "\n");
}

std::string ServiceNotices::StateMessage(Readiness readiness, uint64_t now_ms) {
  std::string message;
  if (watchdog_suspended_) {
    watchdog_suspended_ = false;
    next_ms_ = 0;
    if (watchdog_us_ > 0) absl::StrAppend(&message, "WATCHDOG_USEC=", watchdog_us_, "\n");
  }
  if (!first_alive_ms_) first_alive_ms_ = now_ms;
  const bool is_ready = readiness == Readiness::kReady;
  if (phase_ == Phase::kStarting && (is_ready || now_ms >= *first_alive_ms_ + kStartMsMax)) {
    phase_ = Phase::kActiveButNotReady;
    next_ms_ = 0;
    message += "READY=1\n";
  }
  if (is_ready) phase_ = Phase::kReady;
  if (now_ms < next_ms_) return message;
  if (phase_ == Phase::kStarting) {
    next_ms_ = now_ms + kStartExtensionMs / kMessagesPerPeriod;
    absl::StrAppend(&message, "EXTEND_TIMEOUT_USEC=", kStartExtensionMs * kUsPerMs, "\n");
  } else if (watchdog_us_ > 0) {
    next_ms_ = now_ms + watchdog_us_ / kUsPerMs / kMessagesPerPeriod;
    message += "WATCHDOG=1\n";
  }
  return message;
}

void ServiceNotices::Alive(Readiness readiness, uint64_t now_ms, absl::string_view status) {
  if (socket_.empty()) return;
  absl::MutexLock lock(&mutex_);
  if (stopping_) return;
  const std::string message = StateMessage(readiness, now_ms);
  // lamppost-backup.service waits while the status has this prefix.
  const char* const prefix = phase_ == Phase::kActiveButNotReady ? "not ready: " : "";
  Send(message + StatusMessage(absl::StrCat(prefix, status)));
}

void ServiceNotices::SuspendWatchdog(absl::string_view status) {
  if (socket_.empty()) return;
  absl::MutexLock lock(&mutex_);
  if (stopping_) return;
  watchdog_suspended_ = true;
  Send((watchdog_us_ > 0 ? "WATCHDOG_USEC=0\n" : "") + StatusMessage(status));
}

void ServiceNotices::Stopping(uint64_t stop_ms) {
  if (socket_.empty()) return;
  absl::MutexLock lock(&mutex_);
  if (stopping_) return;
  stopping_ = true;
  std::string message = absl::StrCat("STOPPING=1\nEXTEND_TIMEOUT_USEC=", stop_ms * kUsPerMs, "\n");
  if (watchdog_us_ > 0) message += "WATCHDOG_USEC=0\n";
  Send(message + StatusMessage("stopping"));
}

}  // namespace lamppost
