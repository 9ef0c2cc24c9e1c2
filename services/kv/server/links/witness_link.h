// Carries the calls of core/failover/witness.h to the witness, a lamppost-kv with --as-witness.
//
// A write is a conditional Put. A read is a Get of each key and a Status, and fails unless the witness is fit
// for its task. No call is retried, and no call carries or moves a Lamport clock.
//
// Each call cancels the previous one. Unless that one has succeeded, it also opens a new connection, so that
// the back-off of TCP or gRPC never delays a claim.
//
// Only the destructor blocks. Not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_SERVER_LINKS_WITNESS_LINK_H_
#define LAMPPOST_SERVICES_KV_SERVER_LINKS_WITNESS_LINK_H_

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/strings/string_view.h"
#include "grpcpp/grpcpp.h"
#include "lamppost/kv/v1/kv_service.pb.h"
#include "services/common/address.h"
#include "services/kv/core/failover/witness.h"
#include "services/kv/server/links/name_resolver.h"
#include "services/kv/server/links/stream_count.h"
#include "services/security/gate.h"

namespace lamppost::kv {

// The pair that calls a witness.
struct WitnessCaller {
  std::string cluster;
  std::string node_id;
  std::vector<std::string> peer_ids;
};

// Returns OK if the node with this status may be the caller's witness. Errors as for WitnessAnswer.
absl::Status CheckFitAsWitness(const v1::StatusResponse& status, const WitnessCaller& caller);

// Returns the key in which a witness registers a pair. The order, the scheme and the case of the addresses do
// not matter. authority: the public key that follows from the pair's secret, or empty.
std::string RegistrationKey(const std::string& cluster, const std::vector<std::string>& addresses,
                            absl::string_view authority);

// Returns the cause that gRPC gives for an UNAVAILABLE call, in words that stay the same from call to call.
// Null if the message has no such cause.
const char* CauseOfUnavailability(absl::string_view grpc_message);

struct WitnessLinkOptions {
  Address address;
  uint64_t call_ms = 0;
  // Both are null for plain text. The gate must outlive the link.
  std::shared_ptr<grpc::ChannelCredentials> credentials;
  const security::Gate* gate = nullptr;
  std::string authorities_file;  // The node's own. The link reads it when the gate's policy has changed.
  // Called once for each call, on any thread. Must not block.
  std::function<void(WitnessAnswer)> on_answer;
  // Gets the status of a fit witness before the on_answer of a read, likewise. May be null.
  std::function<void(const v1::StatusResponse&)> on_status;
};

class WitnessLink {
 public:
  explicit WitnessLink(WitnessLinkOptions options);
  // Cancels the latest call, and waits for the last on_answer.
  ~WitnessLink();

  void Send(const WitnessCall& call, WitnessCaller caller, uint64_t now_ms);

 private:
  class Call;

  // An open connection would hide that a certificate has expired, until a claim needs a new one.
  static constexpr uint64_t kConnectionMsMax = 60'000;
  // gRPC reloads changed TLS files by itself, within about a second.
  static constexpr uint64_t kReloadMsMax = 3'000;

  void FollowAuthorities(uint64_t now_ms);
  void ChooseChannel(bool has_failed, uint64_t now_ms);

  const WitnessLinkOptions options_;
  NameResolver resolver_;
  StreamCount streams_;
  std::shared_ptr<grpc::Channel> channel_;  // Null before the first call.
  std::string target_;                      // Of channel_.
  uint64_t reconnect_ms_ = 0;
  uint64_t policy_number_ = 0;               // Of the gate at the latest call.
  std::vector<std::string> authority_keys_;  // At that time.
  uint64_t reloaded_ms_ = 0;                 // From then on, a handshake uses these authorities.
  // The latest CauseOfUnavailability in the current series of UNAVAILABLE calls, or null. It keeps the error
  // stable while the addresses of a name take turns, and only some of them give a cause.
  std::atomic<const char*> cause_{nullptr};
  // The counter in the witness's latest response; 0 after an error, because the witness may have been
  // replaced. The link sends it like any client. The node's own clock must not mix with the witness's.
  std::atomic<uint64_t> witness_counter_{0};
  std::shared_ptr<Call> call_;  // The latest one. May be null.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_LINKS_WITNESS_LINK_H_
