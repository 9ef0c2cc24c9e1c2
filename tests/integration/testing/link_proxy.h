// A TCP proxy between two programs that simulates network faults: it cuts, stalls and delays connections.
//
// Thread-safe.
#ifndef LAMPPOST_TESTS_INTEGRATION_TESTING_LINK_PROXY_H_
#define LAMPPOST_TESTS_INTEGRATION_TESTING_LINK_PROXY_H_

#include <cstdint>
#include <deque>
#include <list>
#include <mutex>
#include <string>
#include <thread>
#include <vector>

#include "absl/time/time.h"

namespace lamppost::testing {

class LinkProxy {
 public:
  enum class Mode {
    kOpen,     // Forwards bytes after the delay.
    kCut,      // Closes all connections, and new ones immediately.
    kStalled,  // Keeps connections open but forwards nothing, like a dead router.
    // Forwards bytes to the target and drops its responses. When the mode changes, connections with dropped
    // responses are closed.
    kMute,
  };

  // Listens on a free port and forwards to `target_port`, both on loopback.
  explicit LinkProxy(int target_port) : LinkProxy(std::vector<int>{target_port}) {}
  // The same as a load balancer: new connections go to these ports in turn.
  explicit LinkProxy(std::vector<int> target_ports);
  ~LinkProxy();
  LinkProxy(const LinkProxy&) = delete;
  LinkProxy& operator=(const LinkProxy&) = delete;

  int port() const { return port_; }

  void SetMode(Mode mode);
  // Delays every byte by this time, in both directions.
  void SetDelay(absl::Duration delay);
  // Once a connection has carried these bytes to the target, drops all further responses on it. Empty: off.
  void DropResponsesAfter(std::string marker);
  // The number of connections that have carried the marker.
  int marked_connections() const;
  // Closes all current connections. Forwards none of their bytes after it returns.
  void BreakConnections();

 private:
  struct Chunk {
    absl::Time due;
    std::string bytes;
  };
  // One direction of a connection.
  struct Pipe {
    int from = -1;
    int to = -1;
    bool ended = false;  // Nothing more can be read.
    size_t queued_bytes = 0;
    std::deque<Chunk> queue;
  };
  struct Connection {
    Pipe up;    // To the target.
    Pipe down;  // From the target.
    bool drops_responses = false;
    bool broken = false;
  };

  void Run();
  void Wake();
  // How long Run may sleep if nothing happens.
  int NextDelayMs() const;
  void Accept();
  void Read(Connection* connection, Pipe* pipe);
  void WriteDue(Connection* connection, Pipe* pipe);
  void DropEnded();

  const std::vector<int> target_ports_;
  size_t accepted_ = 0;  // Only for the thread.
  int listener_ = -1;
  int port_ = 0;
  int wake_[2] = {-1, -1};

  mutable std::mutex mutex_;
  bool stopped_ = false;
  Mode mode_ = Mode::kOpen;
  absl::Duration delay_;
  std::string marker_;
  int marked_connections_ = 0;
  std::list<Connection> connections_;
  std::thread thread_;
};

}  // namespace lamppost::testing

#endif  // LAMPPOST_TESTS_INTEGRATION_TESTING_LINK_PROXY_H_
