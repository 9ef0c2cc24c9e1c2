#include "tests/integration/testing/link_proxy.h"

#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <utility>

#include "absl/strings/match.h"
#include "absl/time/clock.h"
#include "tests/integration/testing/ports.h"

namespace lamppost::testing {
namespace {

constexpr size_t kChunkBytes = 64 << 10;
// The maximum number of queued bytes for each direction. Beyond it the sender has to wait, as on a congested
// network.
constexpr size_t kQueuedBytesMax = 1 << 20;
constexpr int kIdleMs = 1000;

void PrepareSocket(int fd) {
  fcntl(fd, F_SETFL, fcntl(fd, F_GETFL) | O_NONBLOCK);
  const int on = 1;
  setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on));
}

}  // namespace

LinkProxy::LinkProxy(std::vector<int> target_ports) : target_ports_(std::move(target_ports)) {
  listener_ = ListenOnLoopback(&port_);
  fcntl(listener_, F_SETFL, O_NONBLOCK);
  if (pipe2(wake_, O_NONBLOCK | O_CLOEXEC) != 0) wake_[0] = wake_[1] = -1;
  thread_ = std::thread([this] { Run(); });
}

LinkProxy::~LinkProxy() {
  {
    std::lock_guard<std::mutex> lock(mutex_);
    stopped_ = true;
  }
  Wake();
  thread_.join();
  for (int fd : {listener_, wake_[0], wake_[1]}) close(fd);
}

void LinkProxy::SetMode(Mode mode) {
  {
    std::lock_guard<std::mutex> lock(mutex_);
    const bool was_mute = mode_ == Mode::kMute;
    mode_ = mode;
    for (Connection& connection : connections_) {
      if (mode == Mode::kCut || (was_mute && mode != Mode::kMute && connection.drops_responses))
        connection.broken = true;
    }
  }
  Wake();
}

void LinkProxy::SetDelay(absl::Duration delay) {
  std::lock_guard<std::mutex> lock(mutex_);
  delay_ = delay;
}

void LinkProxy::DropResponsesAfter(std::string marker) {
  std::lock_guard<std::mutex> lock(mutex_);
  marker_ = std::move(marker);
}

int LinkProxy::marked_connections() const {
  std::lock_guard<std::mutex> lock(mutex_);
  return marked_connections_;
}

void LinkProxy::BreakConnections() {
  {
    std::lock_guard<std::mutex> lock(mutex_);
    for (Connection& connection : connections_) connection.broken = true;
  }
  Wake();
}

void LinkProxy::Wake() {
  const char byte = 0;
  // If the pipe is full, it already holds bytes that wake the thread.
  if (write(wake_[1], &byte, 1) < 0) return;
}

int LinkProxy::NextDelayMs() const {
  int64_t wait_ms = kIdleMs;
  if (mode_ == Mode::kStalled) return kIdleMs;
  const absl::Time now = absl::Now();
  for (const Connection& connection : connections_) {
    for (const Pipe* pipe : {&connection.up, &connection.down}) {
      if (pipe->queue.empty() || pipe->queue.front().due <= now) continue;
      wait_ms = std::min(wait_ms, absl::ToInt64Milliseconds(pipe->queue.front().due - now) + 1);
    }
  }
  return static_cast<int>(wait_ms);
}

void LinkProxy::Run() {
  std::unique_lock<std::mutex> lock(mutex_);
  while (!stopped_) {
    std::vector<pollfd> watched = {{listener_, POLLIN, 0}, {wake_[0], POLLIN, 0}};
    const absl::Time now = absl::Now();
    for (const Connection& connection : connections_) {
      for (const Pipe* pipe : {&connection.up, &connection.down}) {
        const bool stalled = mode_ == Mode::kStalled;
        const bool wants_more = !stalled && !pipe->ended && pipe->queued_bytes < kQueuedBytesMax;
        const bool has_due = !stalled && !pipe->queue.empty() && pipe->queue.front().due <= now;
        if (wants_more) watched.push_back({pipe->from, POLLIN, 0});
        if (has_due) watched.push_back({pipe->to, POLLOUT, 0});
      }
    }
    const int wait_ms = NextDelayMs();
    lock.unlock();
    poll(watched.data(), watched.size(), wait_ms);
    lock.lock();
    char drained[64];
    while (read(wake_[0], drained, sizeof(drained)) > 0) continue;
    Accept();
    for (Connection& connection : connections_) {
      if (mode_ == Mode::kStalled) break;
      for (Pipe* pipe : {&connection.up, &connection.down}) {
        Read(&connection, pipe);
        WriteDue(&connection, pipe);
      }
    }
    DropEnded();
  }
  for (Connection& connection : connections_) connection.broken = true;
  DropEnded();
}

void LinkProxy::Accept() {
  while (true) {
    const int client = accept4(listener_, nullptr, nullptr, SOCK_CLOEXEC);
    if (client < 0) return;
    const int target_port = target_ports_[accepted_++ % target_ports_.size()];
    const int target = mode_ == Mode::kCut ? -1 : ConnectToLoopback(target_port);
    if (target < 0) {
      close(client);
      continue;
    }
    PrepareSocket(client);
    PrepareSocket(target);
    Connection connection;
    connection.up = {client, target};
    connection.down = {target, client};
    connections_.push_back(std::move(connection));
  }
}

void LinkProxy::Read(Connection* connection, Pipe* pipe) {
  char buffer[kChunkBytes];
  while (!pipe->ended && !connection->broken && pipe->queued_bytes < kQueuedBytesMax) {
    const ssize_t count = read(pipe->from, buffer, sizeof(buffer));
    if (count < 0 && errno == EINTR) continue;
    if (count < 0 && (errno == EAGAIN || errno == EWOULDBLOCK)) return;
    if (count <= 0) {
      pipe->ended = true;
      return;
    }
    std::string bytes(buffer, static_cast<size_t>(count));
    const bool upwards = pipe == &connection->up;
    if (upwards && !marker_.empty() && !connection->drops_responses && absl::StrContains(bytes, marker_)) {
      connection->drops_responses = true;
      ++marked_connections_;
    }
    if (!upwards && mode_ == Mode::kMute) connection->drops_responses = true;
    if (!upwards && connection->drops_responses) continue;
    pipe->queued_bytes += bytes.size();
    pipe->queue.push_back({absl::Now() + delay_, std::move(bytes)});
  }
}

void LinkProxy::WriteDue(Connection* connection, Pipe* pipe) {
  const absl::Time now = absl::Now();
  while (!connection->broken && !pipe->queue.empty() && pipe->queue.front().due <= now) {
    std::string& bytes = pipe->queue.front().bytes;
    const ssize_t count = send(pipe->to, bytes.data(), bytes.size(), MSG_NOSIGNAL);
    if (count < 0 && (errno == EAGAIN || errno == EWOULDBLOCK)) return;
    if (count < 0) {
      connection->broken = true;
      return;
    }
    pipe->queued_bytes -= static_cast<size_t>(count);
    bytes.erase(0, static_cast<size_t>(count));
    if (bytes.empty()) pipe->queue.pop_front();
  }
}

// Closes a connection once either side has ended it and the bytes before that have been forwarded.
void LinkProxy::DropEnded() {
  for (auto it = connections_.begin(); it != connections_.end();) {
    const bool up_done = it->up.ended && it->up.queue.empty();
    const bool down_done = it->down.ended && it->down.queue.empty();
    if (it->broken || up_done || down_done) {
      close(it->up.from);
      close(it->up.to);
      it = connections_.erase(it);
    } else {
      ++it;
    }
  }
}

}  // namespace lamppost::testing
