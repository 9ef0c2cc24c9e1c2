// Keeps client connections from exhausting the descriptors, the memory and the processor time of a server.
//
// gRPC does not limit them, so a few hostile clients could stop a server before it has authenticated
// them. The guard resets connections that exceed a limit. An honest client that loses its connection connects
// again.
//
// Number: when three quarters of the allowed connections are in use, the address with the most connections
// loses its most idle ones. So the server can always accept a new client, and no address uses up the limit.
//
// Memory: while the process uses too much, the connections that send the most are reset. This limits what a
// client makes gRPC keep, for example by opening streams and resetting them at once (CVE-2023-44487).
//
// Floods: a gRPC connection is reset if it keeps the server busy and completes no authorised call. gRPC does
// not tell what a connection costs, so the guard compares the processor time of the whole process with the
// most that the completed calls and the received bytes can have cost. While time is unaccounted for, each
// check changes the strikes of a connection:
//
//   data is waiting   gRPC has read some   the client                   strikes
//   yes               yes                  keeps gRPC busy              + 2
//   yes               no                   waits behind other clients   unchanged
//   no                                     is slower than gRPC          - 1
//
// Bytes can also be as cheap as an upload. But gRPC keeps an upload in memory, so a connection that quickly
// sends a quarter of process_bytes_max without an answer is a flood, too.
//
// An answer clears the record of its connection. After a reset, new gRPC connections from the same address
// wait, so that the flood cannot continue on them at once. They also wait after connections of the address
// have closed with enough strikes in total.
#ifndef LAMPPOST_SERVICES_SERVER_CONNECTION_GUARD_H_
#define LAMPPOST_SERVICES_SERVER_CONNECTION_GUARD_H_

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <string>
#include <thread>

#include "absl/base/thread_annotations.h"
#include "absl/container/flat_hash_map.h"
#include "absl/functional/function_ref.h"
#include "absl/strings/string_view.h"
#include "absl/synchronization/mutex.h"
#include "absl/time/time.h"

namespace lamppost {

// Returns the address of the other end as gRPC writes it: "ipv4:10.0.0.5:51234". Empty after an error.
std::string PeerOf(int fd);

// Returns the processor time that all threads of this process have used.
absl::Duration ProcessorTime();

struct FloodLimits {
  // Upper estimates of the processor time of honest traffic.
  absl::Duration answer_cost = absl::Microseconds(500);
  absl::Duration byte_cost = absl::Nanoseconds(10);
  uint64_t waiting_bytes_min = 16 << 10;   // Fewer bytes in a socket do not count as waiting.
  int strikes_max = 12;                    // A connection with this many is reset.
  absl::Duration hold = absl::Seconds(2);  // For how long after a flood new connections wait.
  std::function<absl::Duration()> processor_time = ProcessorTime;
};

struct ConnectionGuardOptions {
  size_t connections_max = SIZE_MAX;
  uint64_t process_bytes_max = UINT64_MAX;  // Resident memory.
  uint64_t interval_ms = 20;                // Between two checks while connections or memory may run short.
  uint64_t recent_ms = 1000;       // Data sent longer than this before memory ran short does not count.
  size_t senders_max = 16;         // Connections that one check of memory resets.
  uint64_t sent_bytes_min = 4096;  // Connections that have sent less are not reset for lack of memory.
  FloodLimits floods;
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
  // Call it before gRPC gets an added connection. Returns false while the connection has to wait, because its
  // address has flooded the server. Only admitted connections count as floods.
  bool AdmitToGrpc(int fd);
  // Samples calls, because it takes time to follow one to its end. Returns for how many calls the next one
  // stands; 0: it need not be counted. While there are suspects, every call counts.
  uint64_t SampleCall();
  // Reports answers to authorised calls that their client has not cancelled. Unless there are
  // suspects, it takes no lock and does not call `peer`, which returns the client's address as for Reset.
  void CountAnswers(uint64_t count, absl::FunctionRef<std::string()> peer);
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
    bool is_grpc = false;
    absl::Time added_at = absl::Now();
    // By the client and by the owner, at the last check for floods.
    uint64_t sent_bytes = 0;
    uint64_t read_bytes = 0;
    // Since the last answer. The connection is a suspect while one of them is not 0.
    int strikes = 0;
    uint64_t excess_bytes = 0;  // Sent beyond a steady rate.
  };

  // The strikes of the connections of one network that have ended lately.
  struct Offences {
    int strikes = 0;  // From FloodLimits::strikes_max on, new connections wait.
    absl::Time until;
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
  Resets CheckFloods() ABSL_LOCKS_EXCLUDED(mutex_);
  // Updates the record of a connection for a check, and adds the cost of its new bytes to *explained. Returns
  // whether it has kept gRPC busy.
  bool Observe(Connection* connection, absl::Duration* explained) const;
  static void Reset(const std::string& peer, Connection* connection, Resets* resets);
  void ChargeNetwork(uint64_t network, int strikes) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void DropClosed() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);

  const ConnectionGuardOptions options_;
  mutable absl::Mutex mutex_;
  bool stopping_ ABSL_GUARDED_BY(mutex_) = false;
  // By the client's address. Some may have been closed since the last check.
  absl::flat_hash_map<std::string, Connection> connections_ ABSL_GUARDED_BY(mutex_);
  bool has_new_ ABSL_GUARDED_BY(mutex_) = false;  // Since the last check of their number.
  absl::flat_hash_map<uint64_t, Offences> offences_ ABSL_GUARDED_BY(mutex_);  // By network.
  std::atomic<uint64_t> calls_{0};                                            // For SampleCall.
  std::atomic<uint64_t> answers_{0};       // Since the last check for floods.
  std::atomic<bool> has_suspects_{false};  // After that check.
  // Guard thread only.
  absl::Duration processor_time_ = options_.floods.processor_time();  // At the last check for floods.
  absl::Duration credit_;                          // The explained time that earlier checks have not used up.
  absl::Time alert_until_ = absl::InfinitePast();  // Until then, checks follow each other without a pause.
  absl::Time sent_bytes_taken_ = absl::InfinitePast();  // When sent_bytes_before was read.
  uint64_t pause_ms_ = 0;                               // For how long memory cannot run short.
  std::thread thread_;
};

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_CONNECTION_GUARD_H_
