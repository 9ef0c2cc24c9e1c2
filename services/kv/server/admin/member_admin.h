// The calls of AdminService that list, add and remove members.
#ifndef LAMPPOST_SERVICES_KV_SERVER_ADMIN_MEMBER_ADMIN_H_
#define LAMPPOST_SERVICES_KV_SERVER_ADMIN_MEMBER_ADMIN_H_

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <utility>

#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "grpcpp/grpcpp.h"
#include "lamppost/kv/v1/admin_service.pb.h"
#include "services/common/address.h"
#include "services/kv/core/replication/replicator_view.h"
#include "services/kv/server/calls/node_context.h"
#include "services/server/grpc/call_context.h"

namespace lamppost::kv {

// The identity that a node reports.
struct NodeIdentity {
  std::string node_id;
  std::string cluster;
  std::string cluster_id;           // As in StatusResponse.
  bool has_data_of_others = false;  // It holds keys that other nodes may have written.
  std::optional<Shape> shape = {};  // Unset if the node has not answered.
  bool is_witness = false;
};

// Returns a channel for one call to another node. credentials: null for plain text.
std::shared_ptr<grpc::Channel> NewProbeChannel(const Address& address,
                                               const std::shared_ptr<grpc::ChannelCredentials>& credentials);
// After a successful call with TLS: PERMISSION_DENIED (NODE_MISMATCH) unless the callee is this node.
absl::Status CheckCertified(const grpc::ClientContext& context, const std::string& node_id);

// Asks the node at an address for its identity. Calls `done` exactly once, on another thread and no later
// than the deadline, with the answer or an error. Does not block. credentials: null for plain text. With TLS,
// the answer must match the node's certificate: PERMISSION_DENIED (NODE_MISMATCH).
void FetchNodeIdentity(const Address& address, const std::shared_ptr<grpc::ChannelCredentials>& credentials,
                       absl::Time deadline, std::function<void(absl::StatusOr<NodeIdentity>)> done);

// Lists the members by node id. now_ms: the replicator's time; now_unix_ms: the wall clock.
void FillMembers(const ReplicatorView& replicator, uint64_t now_ms, uint64_t now_unix_ms,
                 v1::ListMembersResponse* response);

struct MemberAdminOptions {
  std::string cluster;
  std::shared_ptr<grpc::ChannelCredentials> credentials;  // See PeerLink.
};

// Implements ListMembers, AddMember and RemoveMember. AddMember first asks the new node for its identity.
// Then the replicator decides (core/replication/membership.h). Thread-safe.
class MemberAdmin {
 public:
  using ListCall = RawCall<v1::ListMembersRequest, v1::ListMembersResponse>;
  using AddCall = RawCall<v1::AddMemberRequest, v1::AddMemberResponse>;
  using RemoveCall = RawCall<v1::RemoveMemberRequest, v1::RemoveMemberResponse>;

  // node_context must outlive this object.
  MemberAdmin(MemberAdminOptions options, NodeContext* node_context)
      : options_(std::move(options)), node_context_(node_context) {}

  // Each function ends its call, possibly later. `deadline` is the caller's.
  void List(std::unique_ptr<ListCall> call);
  void Add(std::unique_ptr<AddCall> call, absl::Time deadline);
  void Remove(std::unique_ptr<RemoveCall> call);

 private:
  // Fails the call, because the node at the address has not reported its identity.
  void ReportUnknown(std::unique_ptr<AddCall> call, const std::string& address, const absl::Status& why);
  // Writes the membership record of the new node, and answers the call.
  void Record(std::unique_ptr<AddCall> call, const NodeIdentity& found, const std::string& address);

  const MemberAdminOptions options_;
  NodeContext* const node_context_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_ADMIN_MEMBER_ADMIN_H_
