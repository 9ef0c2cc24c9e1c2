// Compares the settings that clients can notice between a node and its peers.
//
// Each node sends its settings to its peers, and the receiver describes the differences. So the hashes of the
// passwords reach only members, and a client that reaches one node learns of every difference.
#ifndef LAMPPOST_SERVICES_KV_SERVER_LINKS_SHARED_SETTINGS_H_
#define LAMPPOST_SERVICES_KV_SERVER_LINKS_SHARED_SETTINGS_H_

#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "lamppost/kv/internal/v1/replication_service.pb.h"
#include "lamppost/kv/v1/status.pb.h"
#include "services/kv/server/calls/node_context.h"
#include "services/security/gate.h"
#include "services/security/tls.h"

namespace lamppost::kv {

inline constexpr char kShareSettingsMethod[] = "/lamppost.kv.internal.v1.ReplicationService/ShareSettings";
inline constexpr size_t kDifferencesMax = 20;

// Returns a clause for each difference, up to kDifferencesMax. The order of the arguments has no effect.
std::vector<std::string> DescribeDifferences(const internal::v1::ShareSettingsRequest& one,
                                             const internal::v1::ShareSettingsRequest& other);

// Driver thread only, except for Receive.
class SharedSettings {
 public:
  using OnReceive = std::function<void(const internal::v1::ShareSettingsRequest&)>;

  // own: without a clock, users and secrets. users: the gate that has the users; null if there are none.
  // tls: null for plain text; otherwise `users` is its gate. All pointers must outlive this object.
  // on_receive gets the settings of members, on the driver's thread.
  SharedSettings(internal::v1::ShareSettingsRequest own, const security::Gate* users,
                 const security::ServerTls* tls, NodeContext* node_context, OnReceive on_receive);

  // Returns the same object for as long as the settings stay the same.
  const std::shared_ptr<const internal::v1::ShareSettingsRequest>& Own();
  // From now on, the settings tell the peers that files of this node's store were deleted.
  void NoteFilesDeleted();
  // Sets the StatusResponse.file_error that the settings tell the peers.
  void SetFileError(const std::string& error);
  // Adds the differences, and the peer's secrets and file problems, once the peer has sent its settings.
  void FillPeer(v1::PeerStatus* peer);

  // Serves ReplicationService.ShareSettings. Ignores a sender that is no member.
  absl::Status Receive(const grpc::CallbackServerContext& context, const grpc::ByteBuffer& in,
                       grpc::ByteBuffer* out);

 private:
  const security::Gate* const users_;
  const security::ServerTls* const tls_;
  NodeContext* const node_context_;
  const OnReceive on_receive_;
  std::shared_ptr<const internal::v1::ShareSettingsRequest> own_;
  uint64_t policy_number_ = 0;                                          // Of the users and secrets in own_.
  std::map<std::string, internal::v1::ShareSettingsRequest> of_peers_;  // By node id.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_LINKS_SHARED_SETTINGS_H_
