// Sends the heartbeats of the fail-over protocol to one peer, each in a call of its own.
//
// The calls have their own connection, so they never wait behind Syncs. After a cut, TCP may wait for seconds
// until it retransmits. So while the connection is silent, copies of the heartbeats try new connections, and
// the first one that delivers replaces it.
//
// Never blocks. Not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_SERVER_LINKS_HEARTBEAT_LINK_H_
#define LAMPPOST_SERVICES_KV_SERVER_LINKS_HEARTBEAT_LINK_H_

#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <memory>
#include <optional>
#include <utility>

#include "grpcpp/grpcpp.h"
#include "services/kv/core/failover/heartbeat.h"
#include "services/kv/server/links/peer_call.h"
#include "services/kv/server/links/stream_count.h"

namespace lamppost::kv {

inline constexpr char kHeartbeatMethod[] = "/lamppost.kv.internal.v1.ReplicationService/Heartbeat";

class HeartbeatLink {
 public:
  // Returns a channel with a new connection, or null while the peer is known to be unreachable.
  using Connect = std::function<std::shared_ptr<grpc::Channel>()>;

  // `streams` must outlive the calls.
  HeartbeatLink(Connect connect, StreamCount* streams) : connect_(std::move(connect)), streams_(streams) {}
  ~HeartbeatLink() { Disconnect(); }

  // counter: of the node's Lamport clock.
  void Send(const Heartbeat& heartbeat, uint64_t counter, uint64_t now_ms);
  // Whether a call that began before this time is still in progress.
  bool IsSendingSince(uint64_t ms) const;
  // Cancels all calls and leaves the connection.
  void Disconnect();

 private:
  static constexpr uint64_t kSilenceMs = 500;     // From then on, new connections are tried.
  static constexpr uint64_t kConnectingMs = 200;  // The least time between two new connections.
  static constexpr size_t kCallsMax = 48;         // Beyond it, a new call replaces the oldest one.

  void TakeResults(uint64_t now_ms);
  bool IsSilent(uint64_t now_ms) const { return waiting_ms_ && now_ms - *waiting_ms_ >= kSilenceMs; }
  void Begin(std::shared_ptr<grpc::Channel> channel, const grpc::ByteBuffer& request, uint64_t now_ms);

  const Connect connect_;
  StreamCount* const streams_;
  std::shared_ptr<grpc::Channel> channel_;  // May be null.
  std::optional<uint64_t> waiting_ms_;      // The first call on channel_ since its latest answer.
  uint64_t next_connection_ms_ = 0;
  std::deque<std::shared_ptr<PeerCall>> calls_;  // The oldest first.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_LINKS_HEARTBEAT_LINK_H_
