// Stands between gRPC and a port with TLS, so that unauthenticated clients cannot keep gRPC's threads busy.
//
// These threads also carry the heartbeats and the Syncs. gRPC would run each handshake on them, and each call
// as soon as it arrives. So the relay ends TLS itself, and gives gRPC a Unix socket for each connection:
//
// | the connection                                     | its bytes                        |
// | is in its handshake                                | are handled by a HandshakeThread |
// | has a valid certificate, or has an authorised call | pass at once                     |
// | is unauthenticated                                 | pass in turns, at a limited pace |
//
// All unauthenticated clients share one pace: their estimated cost (frame_meter.h) is at most the time that
// passes. The real cost is a fraction of that. Their networks take turns.
#ifndef LAMPPOST_SERVICES_SERVER_GRPC_GRPC_RELAY_H_
#define LAMPPOST_SERVICES_SERVER_GRPC_GRPC_RELAY_H_

#include <openssl/ssl.h>

#include <cstdint>
#include <functional>
#include <memory>
#include <string>

#include "services/security/gate.h"

namespace lamppost {

// Called on the relay's thread; must not block.
struct RelayHooks {
  // Whether the connection has yet to make an authorised call.
  std::function<bool(const std::string& peer)> is_unauthenticated;
  // Reports a connection that is closed for a limit.
  std::function<void(const std::string& peer, const std::string& why)> on_limit;
};

// Thread-safe. Has a thread of its own.
class GrpcRelay {
 public:
  // The descriptors of a connection: its own, and both ends of the Unix socket.
  static constexpr int kDescriptorsEach = 3;

  // Takes over gRPC's end of a Unix socket. Called on the relay's thread.
  using Accept = std::function<void(int fd)>;

  // The gate gets the certificates of the clients, and must outlive the relay.
  GrpcRelay(security::Gate* gate, RelayHooks hooks);
  // Disconnects all clients.
  ~GrpcRelay();
  GrpcRelay(const GrpcRelay&) = delete;
  GrpcRelay& operator=(const GrpcRelay&) = delete;

  // Serves an accepted connection and owns it. peer: the client's address, which security::PeerOf returns for
  // its calls. With a context, the connection uses TLS. The result closes the connection for a limit. It is
  // thread-safe, and must not outlive the relay.
  std::function<void(const std::string& why)> Serve(int fd, std::string peer,
                                                    std::shared_ptr<SSL_CTX> context, Accept accept);
  // Disconnects the clients that gRPC does not have yet, and ends all Accepts. Call it after the last Serve.
  void StopAccepting();
  // Returns when all connections have ended, or after timeout_ms. Call it after gRPC has shut down, so that
  // its last answers reach the clients.
  void AwaitEnd(int64_t timeout_ms);

 private:
  class Connection;
  struct State;
  const std::unique_ptr<State> state_;
};

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_GRPC_GRPC_RELAY_H_
