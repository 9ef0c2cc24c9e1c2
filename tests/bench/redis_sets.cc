#include "tests/bench/redis_sets.h"

#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <utility>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "tests/bench/keys.h"
#include "tests/bench/redis.h"
#include "tests/integration/testing/ports.h"

namespace lamppost::bench {
namespace {

constexpr int kSetReplyLimitMs = 30'000;

// One round, on the calling thread.
class SetRound {
 public:
  SetRound(const KeySpace& space, AfterSet after, Random* random)
      : space_(space),
        suffix_(after == AfterSet::kWait ? "*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n" : ""),
        reply_(after == AfterSet::kWait ? "+OK\r\n:1\r\n" : "+OK\r\n"),
        random_(random) {}
  ~SetRound() {
    for (const pollfd& socket : sockets_) close(socket.fd);
  }
  SetRound(const SetRound&) = delete;
  SetRound& operator=(const SetRound&) = delete;

  absl::StatusOr<LoadResult> Run(int port, int connections, int64_t duration_ms) {
    for (int i = 0; i < connections; ++i) {
      const int fd = testing::ConnectToLoopback(port);
      if (fd < 0) return absl::UnavailableError(absl::StrCat("cannot connect to port ", port));
      sockets_.push_back({fd, POLLIN, 0});
    }
    calls_.resize(connections);
    const absl::Time start = absl::Now();
    end_ = start + absl::Milliseconds(duration_ms);
    absl::Status status;
    for (int i = 0; i < connections; ++i) status.Update(Send(i));
    while (status.ok() && in_flight_ > 0) {
      if (poll(sockets_.data(), sockets_.size(), kSetReplyLimitMs) <= 0)
        return absl::DeadlineExceededError("the server does not answer a SET");
      for (int i = 0; i < connections; ++i) {
        if (sockets_[i].revents != 0) status.Update(Receive(i));
      }
    }
    if (!status.ok()) return status;
    return Result(absl::Now() - start);
  }

 private:
  struct Call {
    absl::Time sent;
    std::string received;
  };

  absl::Status Send(int i) {
    const std::string key = RedisBenchmarkKeyAt(random_->Below(space_.keys));
    const std::string request =
        absl::StrCat("*3\r\n$3\r\nSET\r\n$", key.size(), "\r\n", key, "\r\n$", space_.value_bytes, "\r\n",
                     RandomValue(space_.value_bytes, random_), "\r\n", suffix_);
    calls_[i] = {absl::Now(), ""};
    ++in_flight_;
    const ssize_t sent = send(sockets_[i].fd, request.data(), request.size(), MSG_NOSIGNAL);
    return sent == static_cast<ssize_t>(request.size()) ? absl::OkStatus()
                                                        : absl::UnavailableError("cannot send a SET");
  }

  absl::Status Receive(int i) {
    char buffer[256];
    const ssize_t size = read(sockets_[i].fd, buffer, sizeof(buffer));
    if (size <= 0) return absl::UnavailableError("the server has closed a connection");
    Call& call = calls_[i];
    call.received.append(buffer, static_cast<size_t>(size));
    if (!absl::StartsWith(reply_, call.received))
      return absl::InternalError(absl::StrCat("the server rejected a SET: ", call.received));
    if (call.received != reply_) return absl::OkStatus();
    --in_flight_;
    const absl::Time now = absl::Now();
    latencies_us_.push_back(absl::ToDoubleMicroseconds(now - call.sent));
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

  const KeySpace space_;
  const std::string suffix_;
  const std::string reply_;
  Random* const random_;
  std::vector<pollfd> sockets_;
  std::vector<Call> calls_;  // One for each socket.
  int in_flight_ = 0;
  absl::Time end_;
  std::vector<double> latencies_us_;
};

}  // namespace

Contender RedisSetsOf(std::string name, int port, int connections, const KeySpace& space, AfterSet after) {
  Contender contender;
  contender.name = std::move(name);
  // Not the seed of FillWithMset: a SET of the bytes that a key already has would be a renewal.
  contender.run = [=, random = Random(2)](int64_t duration_ms) mutable {
    return SetRound(space, after, &random).Run(port, connections, duration_ms);
  };
  return contender;
}

}  // namespace lamppost::bench
