// Implements AdminService with gRPC's callback API: parses each call and passes it to the class that
// implements it.
#ifndef LAMPPOST_SERVICES_KV_SERVER_ADMIN_SERVICE_H_
#define LAMPPOST_SERVICES_KV_SERVER_ADMIN_SERVICE_H_

#include <functional>
#include <memory>
#include <string>
#include <utility>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "grpcpp/grpcpp.h"
#include "lamppost/kv/v1/admin_service.grpc.pb.h"
#include "lamppost/kv/v1/admin_service.pb.h"
#include "lamppost/kv/v1/conflicts.pb.h"
#include "lamppost/kv/v1/faults.pb.h"
#include "services/common/address.h"
#include "services/kv/core/messages.h"
#include "services/kv/core/replica.h"
#include "services/kv/server/admin_streams.h"
#include "services/kv/server/faulty_outbox.h"
#include "services/kv/server/node_context.h"
#include "services/server/call_context.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

// Implements SetLinkFault, ClearLinkFaults and ListLinkFaults. Thread-safe.
class FaultAdmin {
 public:
  using SetCall = RawCall<v1::SetLinkFaultRequest, v1::SetLinkFaultResponse>;
  using ClearCall = RawCall<v1::ClearLinkFaultsRequest, v1::ClearLinkFaultsResponse>;
  using ListCall = RawCall<v1::ListLinkFaultsRequest, v1::ListLinkFaultsResponse>;

  // Both must outlive this object. faults: null if the node was started without --enable-faults; all calls
  // fail then.
  FaultAdmin(NodeContext* node_context, FaultyOutbox* faults)
      : node_context_(node_context), faults_(faults) {}

  // Each function ends its call, possibly later.
  void Set(std::unique_ptr<SetCall> call);
  void Clear(std::unique_ptr<ClearCall> call);
  void List(std::unique_ptr<ListCall> call);

 private:
  NodeContext* const node_context_;
  FaultyOutbox* const faults_;
};

// Lists the members by node id. now_ms: the replica's time; now_unix_ms: the wall clock.
void FillMembers(const Replica& replica, uint64_t now_ms, uint64_t now_unix_ms,
                 v1::ListMembersResponse* response);

struct MemberAdminOptions {
  std::string cluster;
  std::shared_ptr<grpc::ChannelCredentials> credentials;  // See PeerLink.
};

// Implements ListMembers, AddMember and RemoveMember. AddMember first asks the new node for its identity.
// Then the replica decides (core/membership.h). Thread-safe.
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
  // The contents of the store of a node that is to be added.
  enum class Contents { kEmpty, kHasData };

  // Writes the membership record of the new node, and answers the call.
  void Record(std::unique_ptr<AddCall> call, const std::string& node_id, const std::string& address,
              Contents contents);

  const MemberAdminOptions options_;
  NodeContext* const node_context_;
};

// All methods use raw bytes; see services/server/call_context.h.
using RawAdminService = v1::AdminService::WithRawCallbackMethod_ListMembers<
    v1::AdminService::WithRawCallbackMethod_AddMember<v1::AdminService::WithRawCallbackMethod_RemoveMember<
        v1::AdminService::WithRawCallbackMethod_ListConflicts<
            v1::AdminService::WithRawCallbackMethod_ResolveConflict<
                v1::AdminService::WithRawCallbackMethod_Explain<
                    v1::AdminService::WithRawCallbackMethod_SetLinkFault<
                        v1::AdminService::WithRawCallbackMethod_ClearLinkFaults<
                            v1::AdminService::WithRawCallbackMethod_ListLinkFaults<
                                v1::AdminService::WithRawCallbackMethod_Trace<
                                    v1::AdminService::WithRawCallbackMethod_Snapshot<
                                        v1::AdminService::Service>>>>>>>>>>>;

class AdminServiceImpl : public RawAdminService {
 public:
  using Context = grpc::CallbackServerContext;
  using Bytes = grpc::ByteBuffer;

  // All must outlive the service. faults: as for FaultAdmin.
  AdminServiceImpl(MemberAdminOptions members, Limits limits, NodeContext* node_context, const Store* store,
                   SnapshotCalls* snapshots, FaultyOutbox* faults, TraceCalls* traces)
      : limits_(limits),
        node_context_(node_context),
        store_(store),
        members_(std::move(members), node_context),
        snapshots_(snapshots),
        faults_(node_context, faults),
        traces_(traces) {}

  grpc::ServerUnaryReactor* ListMembers(Context* context, const Bytes* in, Bytes* out) override;
  grpc::ServerUnaryReactor* AddMember(Context* context, const Bytes* in, Bytes* out) override;
  grpc::ServerUnaryReactor* RemoveMember(Context* context, const Bytes* in, Bytes* out) override;
  grpc::ServerUnaryReactor* ListConflicts(Context* context, const Bytes* in, Bytes* out) override;
  grpc::ServerUnaryReactor* Explain(Context* context, const Bytes* in, Bytes* out) override;
  grpc::ServerUnaryReactor* ResolveConflict(Context* context, const Bytes* in, Bytes* out) override;
  grpc::ServerUnaryReactor* SetLinkFault(Context* context, const Bytes* in, Bytes* out) override;
  grpc::ServerUnaryReactor* ClearLinkFaults(Context* context, const Bytes* in, Bytes* out) override;
  grpc::ServerUnaryReactor* ListLinkFaults(Context* context, const Bytes* in, Bytes* out) override;
  grpc::ServerWriteReactor<Bytes>* Trace(Context* context, const Bytes* in) override {
    return traces_->Start(context, in);
  }
  grpc::ServerWriteReactor<Bytes>* Snapshot(Context* context, const Bytes* in) override {
    return snapshots_->Start(context, in);
  }

 private:
  const Limits limits_;
  NodeContext* const node_context_;
  const Store* const store_;
  MemberAdmin members_;
  SnapshotCalls* const snapshots_;
  FaultAdmin faults_;
  TraceCalls* const traces_;
};

// The maximum number of conflicts in an ExplainResponse.
constexpr int kRivalsMax = 20;

// Fills in the stored parts of an ExplainResponse: the key's version, its arrival and its conflicts.
// INVALID_ARGUMENT as for CheckKey, DATA_LOSS. Thread-safe.
absl::Status ExplainStored(const Store& store, const v1::ExplainRequest& request,
                           v1::ExplainResponse* response);

// Fills in which members lack the version that ExplainStored has found. Driver thread only.
void ExplainStability(const Replica& replica, v1::ExplainResponse* response);

// The identity that a node reports.
struct NodeIdentity {
  std::string node_id;
  std::string cluster;
  bool has_data_of_others = false;  // It holds keys that other nodes may have written.
};

// Asks the node at an address for its identity. Calls `done` exactly once, on another thread and no later
// than the deadline, with the answer or an error. Does not block. credentials: null for plain text. With TLS,
// the answer must match the node's certificate: PERMISSION_DENIED (NODE_MISMATCH).
void FetchNodeIdentity(const Address& address, const std::shared_ptr<grpc::ChannelCredentials>& credentials,
                       absl::Time deadline, std::function<void(absl::StatusOr<NodeIdentity>)> done);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_ADMIN_SERVICE_H_
