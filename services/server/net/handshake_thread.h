// Runs the TLS handshakes of a port, so that they do not delay its open connections. The networks of the
// clients take turns. See ByteStream::Handshake.
#ifndef LAMPPOST_SERVICES_SERVER_NET_HANDSHAKE_THREAD_H_
#define LAMPPOST_SERVICES_SERVER_NET_HANDSHAKE_THREAD_H_

#include <cstdint>
#include <functional>
#include <optional>

#include "absl/base/thread_annotations.h"
#include "absl/synchronization/mutex.h"
#include "services/security/chain.h"
#include "services/server/limits/network_turns.h"
#include "services/server/net/worker_thread.h"

namespace lamppost {

namespace security {
class Gate;
}

// Thread-safe. The destructor runs all waiting steps first.
class HandshakeThread {
 public:
  // The gate may be null, and must outlive this object.
  explicit HandshakeThread(const security::Gate* gate) : gate_(gate) {}

  // The first call starts the thread.
  void Post(uint64_t network, std::function<void()> step);
  // Lets the gate judge the chain now, so that the thread of its connection finds the verdict ready.
  void Prepare(const security::Chain& chain) const;

 private:
  const security::Gate* const gate_;
  absl::Mutex mutex_;
  NetworkTurns steps_ ABSL_GUARDED_BY(mutex_);
  std::optional<WorkerThread> thread_;  // Set under the mutex. Last, so that it is destroyed first.
};

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_NET_HANDSHAKE_THREAD_H_
