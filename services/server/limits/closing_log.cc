#include "services/server/limits/closing_log.h"

#include "absl/time/clock.h"
#include "services/common/log.h"

namespace lamppost {

void ClosingLog::Add(absl::string_view peer, absl::string_view why) {
  absl::MutexLock lock(&mutex_);
  Reason& reason = reasons_[why];
  ++reason.closed;
  if (absl::Now() < reason.logged + absl::Minutes(1)) return;
  reason.logged = absl::Now();
  Log(LogLevel::kWarn, "closing a connection", {{"peer", peer}, {"why", why}, {"closed", reason.closed}});
}

}  // namespace lamppost
