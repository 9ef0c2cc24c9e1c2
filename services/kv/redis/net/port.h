// The connections of a Redis port, and the events that concern all of them: a new route, a commit, a pause of
// the process, and the shutdown.
//
// A connection is served by one *channel* at a time:
//
// | channel            | task                                                      | next channel         |
// | Arrival            | greets a client or a member, and waits unread for a route | one of the others    |
// | Connection         | runs the commands in a Session                            | Arrival, for members |
// | Tunnel             | forwards the bytes to the next hop, and back              | Arrival, for members |
// | SentinelConnection | answers a client of the Sentinel port, with any route     | none                 |
//
// A member's tunnel carries one client after the other, each with channels of its own. In between, the tunnel
// is *idle*.
//
// Each client and each idle tunnel has one of a limited number of *connection slots*. If none is free, a
// newcomer gets the slot of an idle tunnel, or else of the oldest client that has yet to authenticate. If
// there is no such client, the newcomer is refused.
//
// Belongs to the server's thread, except where noted. Include it only in source files.
#ifndef LAMPPOST_SERVICES_KV_REDIS_NET_PORT_H_
#define LAMPPOST_SERVICES_KV_REDIS_NET_PORT_H_

#include <atomic>
#include <boost/asio/executor_work_guard.hpp>
#include <boost/asio/io_context.hpp>
#include <chrono>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <thread>
#include <vector>

#include "absl/strings/string_view.h"
#include "services/common/address.h"
#include "services/kv/core/failover/route.h"
#include "services/kv/redis/net/client_stream.h"
#include "services/kv/redis/net/next_hop.h"
#include "services/kv/redis/net/sentinel_watch.h"
#include "services/kv/redis/session/hub.h"
#include "services/security/tls.h"
#include "services/server/limits/connection_guard.h"
#include "services/server/net/handshake_thread.h"

namespace lamppost::kv::redis {

class Channel;
class Port;

// An idle connection needs little memory, and a busy one few system calls.
inline constexpr size_t kReadBytesMin = size_t{2} << 10;
inline constexpr size_t kReadBytesMax = size_t{64} << 10;
// The time in which a client can read the error that ends its session.
inline constexpr std::chrono::seconds kLingerTime{30};

// The words of Redis, which client libraries recognise.
inline constexpr absl::string_view kNoSlotError = "-ERR max number of clients reached\r\n";

// Whether a read has failed only because the other end has finished sending.
inline bool IsEndOfInput(boost::system::error_code error) {
  return error == boost::asio::error::eof;
}

// An accepted connection.
struct Inbound {
  std::unique_ptr<ClientStream> stream;
  std::string name;                           // From ConnectionGuard::Add.
  std::string peer;                           // The client's address as gRPC writes it.
  security::Chain certificates = {};          // Of the client.
  std::string member = {};                    // The node that has forwarded the connection. Empty: none.
  bool is_for_sentinel = false;               // It has arrived at the Sentinel port.
  std::shared_ptr<const uint64_t> slot = {};  // Its number. Frees the slot when it is destroyed.
  // Leads the guard to the present channel.
  std::shared_ptr<std::weak_ptr<Channel>> channel = std::make_shared<std::weak_ptr<Channel>>();
};

// Its pending operations own it.
class Channel : public std::enable_shared_from_this<Channel> {
 public:
  Channel(Port* port, Inbound inbound);
  virtual ~Channel();
  Channel(const Channel&) = delete;
  Channel& operator=(const Channel&) = delete;

  // Call it once, first.
  void Start();
  // Obeys Port::route.
  virtual void FollowRoute() = 0;
  // Tells a subscriber of the Sentinel port which node is the master now.
  virtual void AnnounceMaster() {}
  // Takes no further requests, and closes once the client has the outstanding replies.
  virtual void Drain() = 0;
  // Idempotent.
  virtual void Close() = 0;
  // Does not wait for the client, because the server needs the descriptor or the memory now. `why` is as for
  // ClosingLog.
  virtual void CloseForLimit(const std::string& why);

 protected:
  virtual void Begin() = 0;
  template <typename Derived>
  std::shared_ptr<Derived> Share(Derived* self) {
    return {shared_from_this(), self};
  }
  // Whether the connection comes from a member that this node does not reach.
  bool IsCutOff() const;
  // Sets inbound_.slot, unless the client has to be refused. Call it at most once for a client.
  void TakeSlot();
  // Reports that the client has authenticated, so that it keeps its slot. Idempotent.
  void Trust();
  // Lets a newcomer take the slot, as from a client that has not authenticated. REQUIRES: there is one.
  void OfferSlot();
  // Between these calls, the channel counts as an idle tunnel. Close must call EndIdle, which is idempotent.
  void BeginIdle();
  void EndIdle();

  Port* const port_;
  Inbound inbound_;
  bool is_closed_ = false;
  bool is_trusted_ = false;
};

class Port {
 public:
  // As for Server.
  Port(Options options, const security::ServerTls* tls, ConnectionGuard* guard);

  // Thread-safe.
  boost::asio::io_context& context() { return context_; }
  Hub* hub() { return &hub_; }
  const security::ServerTls* tls() const { return tls_; }
  ConnectionGuard* guard() const { return guard_; }
  HandshakeThread* handshakes() { return &handshakes_; }
  size_t channel_count() const { return channel_count_; }  // Without idle tunnels.
  // As Poster.
  void Post(uint64_t delay_ms, std::function<void()> work);
  // Call it on the driver's thread after each commit, and after Hub::OnGroup.
  void OnCommit();

  // Serves the connections. Returns after Stop, when no channel is left.
  void Run();
  // As Server::Drain, but returns at once.
  void Stop(uint64_t timeout_ms);
  // Whether a new connection may stay: not after Stop, and not if it is older than the end of a pause.
  bool Admits(int fd);
  // Closes all channels if a pause has just ended. Call it between reading a request and acting on it.
  void CheckPause();

  // May lag behind the driver's route.
  const Route& route() const { return route_; }
  // Returns the context of one of the further threads for sockets, in turn; null if there are none.
  boost::asio::io_context* NextSocketContext();
  // Returns the size of the buffer for the next read, after a read of `bytes` into a buffer of `size`.
  size_t NextReadSize(size_t size, size_t bytes) const;
  NextHop* next_hop() { return &next_hop_; }
  SentinelWatch* sentinel_watch() { return &sentinel_watch_; }
  // Calls `retry` after the next commit. Check the awaited condition again after this call.
  void AwaitCommit(std::function<void()> retry);
  // Whether the shutdown no longer waits for output that is held.
  bool drops_held_output() const { return drops_held_output_; }
  // Counts the channels that have a Session. Such a channel exists until its batch is back.
  void AddSession() { ++sessions_; }
  void RemoveSession();

 private:
  friend class Channel;

  // Only moves bytes. Its handlers return to the server's thread, which destroys all channels.
  struct SocketThread {
    ~SocketThread() {
      context.stop();
      thread.join();
    }

    boost::asio::io_context context{1};
    std::thread thread{[this] {
      const auto work = boost::asio::make_work_guard(context);
      context.run();
    }};
  };

  size_t SlotsMax() const;
  void CountChannels() { channel_count_ = channels_.size() - idle_tunnels_.size(); }
  void Refresh();
  void FollowRoute();
  void Tick();
  void PollSentinelWatch();
  void ForAll(void (Channel::*action)());
  void ReportIfDrained();
  void StopIfEmpty();

  const security::ServerTls* const tls_;
  ConnectionGuard* const guard_;
  boost::asio::io_context context_{1};
  std::deque<SocketThread> socket_threads_;
  size_t socket_turn_ = 0;
  Hub hub_;
  HandshakeThread handshakes_{hub_.options.gate};
  std::set<Channel*> channels_;
  std::set<Channel*> idle_tunnels_;  // A part of channels_.
  std::atomic<size_t> channel_count_{0};
  size_t sessions_ = 0;
  size_t slots_ = 0;  // Those of clients.
  uint64_t last_slot_ = 0;
  // Inbound::channel of the clients that have offered their slot, by its number.
  std::map<uint64_t, std::shared_ptr<std::weak_ptr<Channel>>> offered_slots_;

  Route route_;
  std::optional<uint64_t> route_changes_;    // PublishedRoute::changes for route_.
  std::optional<uint64_t> drained_version_;  // The latest one that was reported.
  NextHop next_hop_;
  SentinelWatch sentinel_watch_{&hub_.options, &next_hop_};
  std::vector<std::function<void()>> retries_;  // At most one for each channel.
  std::atomic<bool> has_retries_{false};

  bool is_ticking_ = false;  // Pauses count. They do not if the node is the only member.
  uint64_t pause_ended_ms_ = 0;
  bool is_stopping_ = false;
  bool drops_held_output_ = false;

  // Driver's thread only: the values at the latest commit.
  uint64_t committed_changes_ = 0;
  size_t committed_members_ = 1;
  std::pair<uint64_t, uint64_t> committed_permission_;
};

// The following functions start a channel.

void StartClientArrival(Port* port, Inbound inbound);
// For a tunnel that has arrived at the members' port.
void StartMemberArrival(Port* port, Inbound inbound, Transport transport);
// For a member's tunnel whose client has left. REQUIRES: its stream is reusable, and has no pending
// operation.
void StartIdleArrival(Port* port, Inbound former);
// route: the one that has ended the wait.
void StartConnection(Port* port, Inbound inbound, const Route& route);
// outbound: a tunnel that the next hop has accepted.
void StartTunnel(Port* port, Inbound inbound, std::unique_ptr<ClientStream> outbound, const Route& route);
void StartSentinelConnection(Port* port, Inbound inbound);

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_NET_PORT_H_
