// Logs the connections that a server closes. Writes at most one line a minute for each reason, so that a
// hostile client can neither fill the log nor hide another reason. Thread-safe.
#ifndef LAMPPOST_SERVICES_SERVER_LIMITS_CLOSING_LOG_H_
#define LAMPPOST_SERVICES_SERVER_LIMITS_CLOSING_LOG_H_

#include <cstdint>
#include <string>

#include "absl/base/thread_annotations.h"
#include "absl/container/flat_hash_map.h"
#include "absl/strings/string_view.h"
#include "absl/synchronization/mutex.h"
#include "absl/time/time.h"

namespace lamppost {

class ClosingLog {
 public:
  // The log keeps each `why`, so it must be one of a bounded number of texts.
  void Add(absl::string_view peer, absl::string_view why);

 private:
  struct Reason {
    uint64_t closed = 0;  // Since the start.
    absl::Time logged = absl::InfinitePast();
  };

  absl::Mutex mutex_;
  absl::flat_hash_map<std::string, Reason> reasons_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_LIMITS_CLOSING_LOG_H_
