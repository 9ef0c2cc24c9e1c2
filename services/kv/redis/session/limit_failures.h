// Counts and logs the commands that have failed at a limit, because many libraries hide such an error and
// repeat the command for ever. Writes at most one line a minute for each limit.
//
// Belongs to the server's thread, except that any thread may read the counts.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SESSION_LIMIT_FAILURES_H_
#define LAMPPOST_SERVICES_KV_REDIS_SESSION_LIMIT_FAILURES_H_

#include <array>
#include <atomic>
#include <cstdint>

#include "absl/status/status.h"
#include "absl/strings/string_view.h"

namespace lamppost::kv::redis {

class LimitFailures {
 public:
  struct Limit {
    absl::string_view option;
    std::atomic<uint64_t> count{0};
    uint64_t next_line_ms = 0;
  };

  // Also logs aborted commands. Ignores all other errors. client: its address.
  void Add(const absl::Status& error, absl::string_view client);
  const std::array<Limit, 4>& limits() const { return limits_; }

 private:
  std::array<Limit, 4> limits_ = {
      {{"--memory-bytes-max"}, {"--redis-command-timeout"}, {"--value-bytes-max"}, {"--redis-maxmemory"}}};
  Limit aborts_;
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SESSION_LIMIT_FAILURES_H_
