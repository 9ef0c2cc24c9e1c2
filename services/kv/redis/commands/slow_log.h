// The commands that have taken long, for SLOWLOG, and the lines of MONITOR.
#ifndef LAMPPOST_SERVICES_KV_REDIS_COMMANDS_SLOW_LOG_H_
#define LAMPPOST_SERVICES_KV_REDIS_COMMANDS_SLOW_LOG_H_

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <string>

#include "absl/strings/string_view.h"
#include "services/kv/redis/protocol/reply.h"
#include "services/kv/redis/protocol/request_parser.h"

namespace lamppost::kv::redis {

// The beginning of a request, as the slow log shows it. A command may move from its arguments, so this is
// taken before each run, without an allocation.
class Excerpt {
 public:
  explicit Excerpt(const Request& request);

  Request Words() const;

 private:
  static constexpr size_t kWordsMax = 32;
  static constexpr size_t kWordBytesMax = 128;

  size_t word_count_;
  size_t kept_count_;
  // Only partly initialized.
  std::array<size_t, kWordsMax> sizes_;  // In the request.
  std::array<char, kWordsMax * kWordBytesMax> bytes_;
};

// Belongs to the server's thread, except for IsSlow.
class SlowLog {
 public:
  static constexpr int64_t kLengthMaxMax = 1024;

  struct Entry {
    Request words;
    uint64_t duration_us = 0;
    uint64_t unix_s = 0;
    std::string client_address = {};
    std::string client_name = {};
  };

  bool IsSlow(uint64_t duration_us) const {
    return threshold_us >= 0 && std::cmp_greater_equal(duration_us, threshold_us.load());
  }
  void Add(Entry entry);
  // The whole of SLOWLOG.
  void Answer(const Request& request, Reply* reply);

  std::atomic<int64_t> threshold_us{10'000};  // Negative: no command is slow.
  int64_t length_max = 128;

 private:
  std::deque<Entry> entries_;  // The newest first.
  int64_t added_ = 0;
};

// Returns the line of MONITOR for a command that begins now. It hides passwords, and cuts large requests.
std::string MonitorLine(int database, absl::string_view client, const Request& request);

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_COMMANDS_SLOW_LOG_H_
