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
#include "lamppost/kv/v1/replication_service.pb.h"
#include "services/kv/server/calls/node_context.h"
#include "services/security/gate.h"

namespace lamppost::kv {

inline constexpr char kShareSettingsMethod[] = "/lamppost.kv.v1.ReplicationService/ShareSettings";
inline constexpr size_t kDifferencesMax = 20;

// Returns a clause for each difference, up to kDifferencesMax. The order of the arguments has no effect.
std::vector<std::string> DescribeDifferences(const v1::ShareSettingsRequest& one,
                                             const v1::ShareSettingsRequest& other);

// Driver thread only, except for Receive.
class SharedSettings {
 public:
  using OnReceive = std::function<void(const v1::ShareSettingsRequest&)>;

  // own: without a clock and users. users: the gate that has them; null if there are none. Both pointers must
  // outlive this object. on_receive gets the settings of members, on the driver's thread.
  SharedSettings(v1::ShareSettingsRequest own, const security::Gate* users, NodeContext* node_context,
                 OnReceive on_receive);

  // Returns the same object for as long as the settings stay the same.
  const std::shared_ptr<const v1::ShareSettingsRequest>& Own();
  // Empty until that peer has sent its settings.
  std::vector<std::string> DifferencesTo(const std::string& node_id);

  // Serves ReplicationService.ShareSettings. Ignores a sender that is no member.
  absl::Status Receive(const grpc::CallbackServerContext& context, const grpc::ByteBuffer& in,
                       grpc::ByteBuffer* out);

 private:
  const security::Gate* const users_;
  NodeContext* const node_context_;
  const OnReceive on_receive_;
  std::shared_ptr<const v1::ShareSettingsRequest> own_;
  uint64_t policy_number_ = 0;                                // Of the users in own_.
  std::map<std::string, v1::ShareSettingsRequest> of_peers_;  // By node id.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_LINKS_SHARED_SETTINGS_H_
