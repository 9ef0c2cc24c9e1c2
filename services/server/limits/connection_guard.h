// Keeps client connections from exhausting the descriptors, the memory and the processor time of a server.
//
// gRPC does not limit them, so a few hostile clients could stop a server before it has authenticated
// them. The guard closes connections that exceed a limit, and logs why. An honest client that loses its
// connection connects again. The guard's checks never close a link from another member.
//
// Number: the clients that have authenticated first keep up to three quarters of the allowed connections, and
// never lose them to a newcomer. Unauthenticated and later clients share the rest of that part, and at least
// an eighth of all. Beyond that, the address with the most connections in this group loses its most idle
// ones. So a member, a health check or an operator always gets in. The Redis port limits the number of its
// clients itself.
//
// Dead hosts: a connection is closed if the other host no longer acknowledges packets. The kernel of a client
// that is only busy still does so.
//
// Memory: when the process is about to use too much, the connections that send the most are closed, those of
// unauthenticated clients first. This limits the memory that BufferBudget cannot see, because it is inside
// gRPC: unfinished requests, or streams that a client opens and resets at once (CVE-2023-44487).
//
// Floods: a gRPC connection is reset if it keeps the server busy and completes no authorised call. gRPC does
// not tell what a connection costs, so the guard compares the processor time of the whole process with the
// most that the completed calls and the bytes that were read can have cost. While time is unaccounted for,
// each check changes the strikes of a connection:
//
// | data is waiting | gRPC has read some | the client                 | strikes   |
// | yes             | yes                | keeps gRPC busy            | + 2       |
// | yes             | no                 | waits behind other clients | unchanged |
// | no              |                    | is slower than gRPC        | - 1       |
//
// Bytes can also be as cheap as an upload. But gRPC keeps an upload in memory, so a connection that quickly
// sends a quarter of process_bytes_max without an answer is a flood, too.
//
// An answer clears the record of its connection. After a reset, new gRPC connections from the same address
// wait, so that the flood cannot continue on them at once. They also wait after connections of the address
// have closed with enough strikes in total.
#ifndef LAMPPOST_SERVICES_SERVER_LIMITS_CONNECTION_GUARD_H_
#define LAMPPOST_SERVICES_SERVER_LIMITS_CONNECTION_GUARD_H_

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/container/flat_hash_map.h"
#include "absl/functional/function_ref.h"
#include "absl/strings/string_view.h"
#include "absl/synchronization/mutex.h"
#include "absl/time/time.h"
#include "services/server/limits/closing_log.h"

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
  size_t senders_min = 16;         // Connections that one check of memory resets, if there are as many.
  uint64_t sent_bytes_min = 4096;  // Connections that have sent less are not reset for lack of memory.
  FloodLimits floods;
};

// Thread-safe. Has a thread of its own.
class ConnectionGuard {
 public:
  // Logs `why`, sends it to the client, and closes its connection soon. Called on any thread. Must neither
  // block nor use the guard.
  using Closer = std::function<void(const std::string& why)>;

  explicit ConnectionGuard(ConnectionGuardOptions options);
  ~ConnectionGuard();

  // False while the number of connections is at the limit. The next check resets some of them.
  bool HasCapacity() const;
  // Guards an accepted TCP connection until its owner closes the descriptor. Returns its name, which the
  // other functions take as `peer`: the prefix, followed by PeerOf. Resets it if an open connection has that
  // name.
  std::string Add(int fd, absl::string_view prefix = "");
  // Whether the client has yet to authenticate. True for an unknown connection.
  bool IsUnauthenticated(absl::string_view peer) const;
  // Closes the connection, because its client may have a better certificate by now, and can present it only
  // on a new connection. An unauthenticated client's recent connection stays, so that the client learns the
  // reason.
  void OnCertificateRefused(absl::string_view peer);
  // Without a closer, the guard resets the connection, which tells the client no reason.
  void SetCloser(absl::string_view peer, Closer closer);
  // Call it before anything that a closer uses is destroyed.
  void DropClosers();
  // Reports that a client has authenticated. If all clients already have, it neither locks nor calls `peer`.
  void Trust(absl::FunctionRef<std::string()> peer);
  // For a connection that passes to another client: it is unauthenticated again, and has sent nothing.
  void ForgetClient(absl::string_view peer);
  // The connection no longer counts towards connections_max, because its owner has a limit of its own.
  void Exempt(absl::string_view peer);
  // For a connection that this server forwards over `fd`: it is also closed if the host behind `fd` is dead.
  void SetOutbound(absl::string_view peer, int fd);
  // The connection counts as a link from another member while the result exists.
  std::shared_ptr<void> ProtectLink(absl::string_view peer);
  // Call it before gRPC gets an added connection. Returns false while the connection has to wait, because its
  // address has flooded the server. Only admitted connections count as floods.
  bool AdmitToGrpc(int fd);
  // Samples calls, because it takes time to follow one to its end. Returns for how many calls the next one
  // stands; 0: it need not be counted. While there are suspects, every call counts.
  uint64_t SampleCall();
  // Reports answers to authorised calls that their client has not cancelled. Unless there are
  // suspects, it takes no lock and does not call `peer`.
  void CountAnswers(uint64_t count, absl::FunctionRef<std::string()> peer);
  // Closes a client's connection. `why` names the limit, as for ClosingLog.
  void Close(absl::string_view peer, const std::string& why);
  // For owners that close a connection themselves.
  ClosingLog* log() { return &log_; }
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
    bool is_unauthenticated = true;
    bool is_exempt = false;
    int outbound_fd = -1;
    uint64_t trust_number = 0;      // Rises in the order in which clients authenticate.
    std::weak_ptr<void> link = {};  // See ProtectLink.
    Closer closer = nullptr;
    absl::Time added_at = absl::Now();
    // By the client and by the owner, at the last check for floods.
    uint64_t sent_bytes = 0;
    uint64_t read_bytes = 0;
    // Since the last answer. The connection is a suspect while one of them is not 0.
    int strikes = 0;
    uint64_t excess_bytes = 0;  // Sent beyond a steady rate.

    bool MayBeClosed() const { return !is_reset && link.expired(); }
  };
  using Entry = std::pair<const std::string, Connection>;

  // The strikes of the connections of one network that have ended lately.
  struct Offences {
    int strikes = 0;  // From FloodLimits::strikes_max on, new connections wait.
    absl::Time until;
  };

  void Run();
  // Waits for the next check. Returns false if the guard stops.
  bool AwaitCheck() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  size_t Number() const ABSL_SHARED_LOCKS_REQUIRED(mutex_) { return connections_.size() - exempt_; }
  void CheckNumber() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  // Closes idle connections of a group that has more than `keep`, or too many from one address.
  void Trim(const std::vector<Entry*>& group, size_t keep);
  void CheckHosts() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void CheckMemory() ABSL_LOCKS_EXCLUDED(mutex_);
  void CloseSenders(uint64_t excess_bytes, absl::Time now) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void CheckFloods() ABSL_LOCKS_EXCLUDED(mutex_);
  // Updates the record of a connection for a check, and adds the cost of its new bytes to *explained. Returns
  // whether it has kept gRPC busy.
  bool Observe(Connection* connection, absl::Duration* explained) const;
  void Close(Entry* entry, const std::string& why);
  void ChargeNetwork(uint64_t network, int strikes) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void DropClosed() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);

  const ConnectionGuardOptions options_;
  ClosingLog log_;
  mutable absl::Mutex mutex_;
  bool stopping_ ABSL_GUARDED_BY(mutex_) = false;
  // By name. Some may have been closed since the last check.
  absl::flat_hash_map<std::string, Connection> connections_ ABSL_GUARDED_BY(mutex_);
  size_t exempt_ ABSL_GUARDED_BY(mutex_) = 0;  // Among connections_.
  uint64_t last_trust_number_ ABSL_GUARDED_BY(mutex_) = 0;
  bool has_new_ ABSL_GUARDED_BY(mutex_) = false;  // Since the last check of their number.
  absl::flat_hash_map<uint64_t, Offences> offences_ ABSL_GUARDED_BY(mutex_);  // By network.
  std::atomic<uint64_t> calls_{0};                                            // For SampleCall.
  std::atomic<uint64_t> answers_{0};              // Since the last check for floods.
  std::atomic<bool> has_suspects_{false};         // After that check.
  std::atomic<bool> has_unauthenticated_{false};  // Written under the mutex. May be stale if true.
  // Guard thread only.
  uint64_t hosts_checked_ms_ = 0;
  uint64_t usual_bytes_ = 0;  // A moving average of the resident memory.
  absl::Time unauthenticated_blamed_until_ = absl::InfinitePast();    // For a lack of memory.
  absl::Duration processor_time_ = options_.floods.processor_time();  // At the last check for floods.
  absl::Duration credit_;                          // The explained time that earlier checks have not used up.
  absl::Time alert_until_ = absl::InfinitePast();  // Until then, checks follow each other without a pause.
  absl::Time sent_bytes_taken_ = absl::InfinitePast();  // When sent_bytes_before was read.
  uint64_t pause_ms_ = 0;                               // For how long memory cannot run short.
  std::thread thread_;
};

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_LIMITS_CONNECTION_GUARD_H_
