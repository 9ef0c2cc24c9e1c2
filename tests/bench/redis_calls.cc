#include "tests/bench/redis_calls.h"

#include <poll.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <unistd.h>

#include <algorithm>
#include <deque>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "tests/integration/testing/ports.h"

namespace lamppost::bench {
namespace {

constexpr int kRedisReplyLimitMs = 30'000;

// One round, on the calling thread.
class CallRound {
 public:
  CallRound(const MakeRedisCall& make_call, Random* random) : make_call_(make_call), random_(random) {}

  absl::StatusOr<LoadResult> Run(int port, int connections, absl::Duration duration) {
    for (int i = 0; i < connections; ++i)
      sockets_.push_back({connections_.emplace_back(port).fd(), POLLIN, 0});
    sent_.resize(connections);
    const absl::Time start = absl::Now();
    end_ = start + duration;
    absl::Status status;
    for (int i = 0; i < connections; ++i) status.Update(Send(i));
    while (status.ok() && in_flight_ > 0) {
      if (poll(sockets_.data(), sockets_.size(), kRedisReplyLimitMs) <= 0)
        return absl::DeadlineExceededError("the server does not answer a command");
      for (int i = 0; i < connections; ++i) {
        if (sockets_[i].revents != 0) status.Update(Receive(i));
      }
    }
    if (!status.ok()) return status;
    return Result(absl::Now() - start);
  }

 private:
  absl::Status Send(int i) {
    const RedisCall call = make_call_(random_);
    sent_[i] = absl::Now();
    ++in_flight_;
    return connections_[i].Send(call);
  }

  absl::Status Receive(int i) {
    const absl::Status status = connections_[i].Receive();
    if (!status.ok() || !connections_[i].is_answered()) return status;
    --in_flight_;
    const absl::Time now = absl::Now();
    latencies_us_.push_back(absl::ToDoubleMicroseconds(now - sent_[i]));
    return now < end_ ? Send(i) : absl::OkStatus();
  }

  LoadResult Result(absl::Duration duration) {
    std::sort(latencies_us_.begin(), latencies_us_.end());
    LoadResult result;
    result.calls = latencies_us_.size();
    result.seconds = absl::ToDoubleSeconds(duration);
    result.calls_per_second = static_cast<double>(result.calls) / result.seconds;
    result.p50_us = latencies_us_[result.calls / 2];
    result.p99_us = latencies_us_[result.calls * 99 / 100];
    return result;
  }

  const MakeRedisCall& make_call_;
  Random* const random_;
  std::deque<RedisConnection> connections_;
  std::vector<pollfd> sockets_;   // One for each connection.
  std::vector<absl::Time> sent_;  // Of each connection's latest call.
  int in_flight_ = 0;
  absl::Time end_;
  std::vector<double> latencies_us_;
};

}  // namespace

RedisCall& RedisCall::Add(const std::vector<std::string>& command, size_t lines) {
  absl::StrAppend(&request, "*", command.size(), "\r\n");
  for (const std::string& word : command) absl::StrAppend(&request, "$", word.size(), "\r\n", word, "\r\n");
  reply_lines += lines;
  return *this;
}

RedisConnection::RedisConnection(int port) : fd_(testing::ConnectToLoopback(port)) {
  const timeval limit{kRedisReplyLimitMs / 1000, 0};
  if (fd_ >= 0) setsockopt(fd_, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof(limit));
}

RedisConnection::~RedisConnection() {
  if (fd_ >= 0) close(fd_);
}

absl::Status RedisConnection::Call(const RedisCall& call) {
  absl::Status status = Send(call);
  while (status.ok() && !is_answered()) status = Receive();
  return status;
}

absl::Status RedisConnection::Send(const RedisCall& call) {
  if (fd_ < 0) return absl::UnavailableError("cannot connect to the server");
  lines_left_ = call.reply_lines;
  const ssize_t sent = send(fd_, call.request.data(), call.request.size(), MSG_NOSIGNAL);
  return sent == static_cast<ssize_t>(call.request.size()) ? absl::OkStatus()
                                                           : absl::UnavailableError("cannot send a command");
}

absl::Status RedisConnection::Receive() {
  char buffer[4096];
  const ssize_t size = read(fd_, buffer, sizeof(buffer));
  if (size <= 0) return absl::UnavailableError("the server has closed a connection, or does not answer");
  for (absl::string_view rest(buffer, static_cast<size_t>(size)); !rest.empty(); rest.remove_prefix(1)) {
    if (is_answered() || (is_at_line_start_ && rest[0] == '-'))
      return absl::InternalError(absl::StrCat("the server has answered: ", rest));
    is_at_line_start_ = rest[0] == '\n';
    lines_left_ -= is_at_line_start_;
  }
  return absl::OkStatus();
}

Contender RedisCallsOf(std::string name, int port, int connections, MakeRedisCall make_call) {
  Contender contender;
  contender.name = std::move(name);
  // The rounds of all contenders differ: a SET of a key's own bytes would be a
  // renewal.
  contender.run = [=](int64_t duration_ms) {
    Random random(static_cast<uint64_t>(absl::ToUnixNanos(absl::Now())));
    return CallRound(make_call, &random).Run(port, connections, absl::Milliseconds(duration_ms));
  };
  return contender;
}

}  // namespace lamppost::bench
