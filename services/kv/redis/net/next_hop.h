// Opens tunnels to the node that the route names, and keeps idle ones for later clients; see preamble.h.
//
// Belongs to the server's thread, and never blocks it. Include it only in source files.
#ifndef LAMPPOST_SERVICES_KV_REDIS_NET_NEXT_HOP_H_
#define LAMPPOST_SERVICES_KV_REDIS_NET_NEXT_HOP_H_

#include <atomic>
#include <boost/asio/io_context.hpp>
#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/steady_timer.hpp>
#include <chrono>
#include <cstdint>
#include <deque>
#include <functional>
#include <future>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "services/common/address.h"
#include "services/kv/redis/net/client_stream.h"
#include "services/kv/redis/protocol/preamble.h"
#include "services/security/gate.h"
#include "services/security/tls.h"

namespace lamppost::kv::redis {

// Returns the id of the node at the other end of a TLS connection. Returns an empty string unless the gate
// accepts its certificate as that of a node. peer: its address, for the log.
std::string CertifiedNode(ByteStream* stream, security::Gate* gate, const std::string& peer);

class NextHop {
 public:
  // Gets the tunnel, or null if the node is unreachable or has refused it.
  using Done = std::function<void(std::unique_ptr<ClientStream>)>;

  // A tunnel without a client is closed after this time.
  static constexpr std::chrono::seconds kIdleTime{5};

  // tls: null for plain text; otherwise the gate verifies the node. All three must outlive this object.
  NextHop(boost::asio::io_context* context, const security::ServerTls* tls, security::Gate* gate)
      : context_(context), tls_(tls), gate_(gate), idle_timer_(*context) {}

  // url: Route::address.
  void SetAddress(const std::string& url);
  // Calls `done` later, within a few seconds after the attempt has got its turn. Returns a function that
  // cancels the attempt and that call.
  std::function<void()> Open(const Preamble& preamble, Done done);
  // Takes back a tunnel of the present route. REQUIRES: it is reusable, and has no pending operation.
  void Keep(std::unique_ptr<ClientStream> tunnel);
  // Call it when the route changes. Closes the idle tunnels.
  void ForgetRoute();
  // Whether all attempts have failed for a while. Without further attempts, that ends by itself, because a
  // balancer sends no clients to an unhealthy node. Thread-safe.
  bool IsFailing() const;

 private:
  class Attempt;
  using Endpoints = std::vector<boost::asio::ip::tcp::endpoint>;

  struct Idle {
    std::unique_ptr<ClientStream> tunnel;
    std::chrono::steady_clock::time_point until;
  };

  // Returns null if there is none.
  std::unique_ptr<ClientStream> TakeIdle();
  void CloseExpired();
  void Resolve();
  void StartWaiting();
  void CountFailure(const std::string& node_id, const std::string& why);

  boost::asio::io_context* const context_;
  const security::ServerTls* const tls_;
  security::Gate* const gate_;
  std::deque<std::shared_ptr<Attempt>> waiting_;  // The limit of clients bounds them.
  size_t running_ = 0;
  // The oldest first. A client takes one before it opens another, so the limit of clients bounds all tunnels.
  std::deque<Idle> idle_;
  boost::asio::steady_timer idle_timer_;
  bool is_idle_timer_set_ = false;
  std::string url_;
  std::optional<Address> name_;  // Set if the address needs lookups.
  Endpoints endpoints_;          // The result of the latest successful lookup, in the order to try.
  std::future<Endpoints> lookup_;
  uint64_t lookup_due_ms_ = 0;
  uint64_t warning_due_ms_ = 0;  // 0: the latest attempt has not failed.
  std::atomic<uint64_t> failing_until_ms_{0};
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_NET_NEXT_HOP_H_
