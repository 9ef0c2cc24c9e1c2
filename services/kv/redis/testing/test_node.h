// For tests: a node of a pair, its driver and its Redis port with their real threads, but without sockets or
// gRPC. A node without a peer soon becomes the primary.
//
// The calling thread takes the place of the server's thread. Only the shortest timers fire, at the next Turn.
#ifndef LAMPPOST_SERVICES_KV_REDIS_TESTING_TEST_NODE_H_
#define LAMPPOST_SERVICES_KV_REDIS_TESTING_TEST_NODE_H_

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/strings/string_view.h"
#include "absl/synchronization/mutex.h"
#include "absl/time/time.h"
#include "services/kv/core/node/raw_node.h"
#include "services/kv/driver/driver.h"
#include "services/kv/driver/outbox.h"
#include "services/kv/redis/session/hub.h"
#include "services/kv/redis/session/options.h"
#include "services/kv/redis/session/session.h"
#include "services/storage/storage.h"

namespace lamppost::kv::redis {

// Removes one value of RESP2 or RESP3 from the front. Returns false if it is malformed or incomplete.
bool SkipValue(absl::string_view* bytes);

class TestNode : private Outbox {
 public:
  struct Settings {
    ReplicatorOptions replicator;
    FailoverOptions failover = {.timeout_ms = FailoverOptions::kTimeoutMaxMs};  // A test may hold the driver.
    DriverOptions driver;
    Options port;                       // The node sets its driver and its store.
    std::function<void()> after_group;  // Runs on the driver's thread. May be empty.
  };

  // The storage must outlive the node.
  TestNode(Settings settings, Storage* storage);
  // Waits for running batches. REQUIRES: all clients are destroyed.
  ~TestNode() override;

  Driver* driver() { return &driver_; }
  Hub* hub() { return &hub_; }
  bool IsPrimary() const { return driver_.route().status() && driver_.route().executing_version(); }

  // Links two nodes, each of which is the only peer of the other. Stop both drivers before a node is
  // destroyed.
  static void Link(TestNode* a, TestNode* b);

  // Runs the work that is queued for the server's thread now. Returns false if none arrives within the
  // timeout.
  bool Turn(absl::Duration timeout = absl::ZeroDuration());
  // Whether a session exists. It outlives its client until its batch is back.
  bool HasSessions() const { return sessions_ > 0; }

 private:
  friend class TestClient;

  void Send(PeerIndex peer, SyncMessage message) override;
  void SendAnswer(const OutgoingAnswer& outgoing) override;
  void SendHeartbeat(PeerIndex peer, Heartbeat heartbeat) override;
  void Poll(uint64_t) override {}
  void Post(std::function<void()> work);

  absl::Mutex mutex_;
  std::vector<std::function<void()>> work_ ABSL_GUARDED_BY(mutex_);
  int sessions_ = 0;
  std::atomic<Driver*> peer_ = nullptr;
  const std::unique_ptr<RawNode> node_;
  Driver driver_;
  Hub hub_;
};

// A client of a TestNode. Its destructor resets the connection. REQUIRES: the node is the primary.
class TestClient {
 public:
  explicit TestClient(TestNode* node);
  ~TestClient();
  TestClient(const TestClient&) = delete;
  TestClient& operator=(const TestClient&) = delete;

  // The session receives the bytes in one piece, as soon as it wants input.
  void Send(absl::string_view bytes);
  // Closes the sending half of the connection. Later bytes are dropped.
  void EndInput();
  // While the client does not read, no write of the session ends.
  void SetReading(bool is_reading);

  // Whether the node has closed the connection.
  bool IsClosed() const;
  // All complete replies and notifications so far, in RESP. Malformed ones end the process.
  const std::vector<std::string>& replies() const;

 private:
  class Connection;

  const std::shared_ptr<Connection> connection_;
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_TESTING_TEST_NODE_H_
