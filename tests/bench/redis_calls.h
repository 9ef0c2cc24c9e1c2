// A client for calls that redis-benchmark cannot make, such as a write that is followed by WAIT.
#ifndef LAMPPOST_TESTS_BENCH_REDIS_CALLS_H_
#define LAMPPOST_TESTS_BENCH_REDIS_CALLS_H_

#include <cstddef>
#include <cstdint>
#include <functional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "tests/bench/keys.h"
#include "tests/bench/pairs.h"

namespace lamppost::bench {

// Commands that travel in one packet, so that together they cost one round trip.
struct RedisCall {
  // `lines`: of the reply. REQUIRES: no value in the reply has a line break or begins with '-'.
  RedisCall& Add(const std::vector<std::string>& command, size_t lines = 1);

  std::string request;
  size_t reply_lines = 0;
};
using MakeRedisCall = std::function<RedisCall(Random*)>;

// A connection to a port on loopback, with at most one call in flight. An error reply fails its call.
class RedisConnection {
 public:
  // If the port refuses the connection, Send fails.
  explicit RedisConnection(int port);
  ~RedisConnection();
  RedisConnection(const RedisConnection&) = delete;
  RedisConnection& operator=(const RedisConnection&) = delete;

  // Sends the call, and waits for all of its replies.
  absl::Status Call(const RedisCall& call);
  absl::Status Send(const RedisCall& call);
  // Waits for the next part of the replies.
  absl::Status Receive();
  bool is_answered() const { return lines_left_ == 0; }
  int fd() const { return fd_; }

 private:
  const int fd_;
  size_t lines_left_ = 0;
  bool is_at_line_start_ = true;
};

// Returns a contender that keeps one call in flight on each connection to a port on loopback. An error reply
// fails the round.
Contender RedisCallsOf(std::string name, int port, int connections, MakeRedisCall make_call);

}  // namespace lamppost::bench

#endif  // LAMPPOST_TESTS_BENCH_REDIS_CALLS_H_
