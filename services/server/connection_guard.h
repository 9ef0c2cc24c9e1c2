// Keeps client connections from exhausting the descriptors and the memory of a server.
//
// gRPC 1.51 does not limit them, so a few hostile clients could stop a server before it has authenticated
// them. The guard resets connections that exceed a limit. An honest client that loses its connection connects
// again.
//
// Number: when three quarters of the allowed connections are in use, the address with the most connections
// loses its most idle ones. So the server can always accept a new client, and no address uses up the limit.
//
// Memory: while the process uses too much, the connections that send the most are reset. This limits what a
// client makes gRPC keep, for example by opening streams and resetting them at once (CVE-2023-44487).
#ifndef LAMPPOST_SERVICES_SERVER_CONNECTION_GUARD_H_
#define LAMPPOST_SERVICES_SERVER_CONNECTION_GUARD_H_

#include <cstddef>
#include <cstdint>
#include <string>
#include <thread>

#include "absl/base/thread_annotations.h"
#include "absl/container/flat_hash_map.h"
#include "absl/functional/function_ref.h"
#include "absl/strings/string_view.h"
#include "absl/synchronization/mutex.h"
#include "absl/time/time.h"

namespace lamppost {

// Returns the local port of a socket, or 0.
int PortOf(int fd);
// Returns the address of the other end as gRPC writes it: "ipv4:10.0.0.5:51234". Empty after an error.
std::string PeerOf(int fd);

struct ConnectionGuardOptions {
  size_t connections_max = SIZE_MAX;
  uint64_t process_bytes_max = UINT64_MAX;  // Resident memory.
  uint64_t interval_ms = 20;                // Between two checks while connections or memory may run short.
  uint64_t recent_ms = 1000;       // Data sent longer than this before memory ran short does not count.
  size_t senders_max = 16;         // Connections that one check of memory resets.
  uint64_t sent_bytes_min = 4096;  // Connections that have sent less are not reset for lack of memory.
};

// Thread-safe. Has a thread of its own.
class ConnectionGuard {
 public:
  explicit ConnectionGuard(ConnectionGuardOptions options);
  ~ConnectionGuard();
  ConnectionGuard(const ConnectionGuard&) = delete;
  ConnectionGuard& operator=(const ConnectionGuard&) = delete;

  // False while the number of connections is at the limit. The next check resets some of them.
  bool HasCapacity() const;
  // Guards an accepted TCP connection until its owner closes the descriptor.
  void Add(int fd);
  // Resets a client's connection. `peer` is the client's address as gRPC writes it: "ipv4:10.0.0.5:51234".
  void Reset(absl::string_view peer);
  // Calls `send`, which sends about this many messages to clients. The kernel collects the messages of each
  // connection and sends them in few packets. While other threads use the guard, `send` runs without this.
  void SendTogether(size_t messages, absl::FunctionRef<void()> send);

 private:
  struct Connection {
    int fd = -1;
    uint64_t cookie = 0;             // Identifies the socket, because the descriptor may have been reused.
    uint64_t network = 0;            // All connections of one network count as one address.
    uint64_t sent_bytes_before = 0;  // By the client, when the process last had enough memory.
    bool is_reset = false;           // The owner still has to close the descriptor.
  };

  // The connections that a check has reset.
  struct Resets {
    size_t count = 0;
    std::string peer;  // The client of one of them.
  };

  void Run();
  // Waits for the next check. Returns false if the guard stops.
  bool AwaitCheck() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  Resets CheckNumber() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  Resets CheckMemory() ABSL_LOCKS_EXCLUDED(mutex_);
  static void Reset(const std::string& peer, Connection* connection, Resets* resets);
  void DropClosed() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);

  const ConnectionGuardOptions options_;
  mutable absl::Mutex mutex_;
  bool stopping_ ABSL_GUARDED_BY(mutex_) = false;
  // By the client's address. Some may have been closed since the last check.
  absl::flat_hash_map<std::string, Connection> connections_ ABSL_GUARDED_BY(mutex_);
  bool has_new_ ABSL_GUARDED_BY(mutex_) = false;  // Since the last check of their number.
  // Guard thread only.
  absl::Time sent_bytes_taken_ = absl::InfinitePast();  // When sent_bytes_before was read.
  uint64_t pause_ms_ = 0;                               // For how long memory cannot run short.
  std::thread thread_;
};

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_CONNECTION_GUARD_H_
