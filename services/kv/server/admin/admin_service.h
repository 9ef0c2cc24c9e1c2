// Implements AdminService with gRPC's callback API: parses each call and passes it to the class that
// implements it.
#ifndef LAMPPOST_SERVICES_KV_SERVER_ADMIN_ADMIN_SERVICE_H_
#define LAMPPOST_SERVICES_KV_SERVER_ADMIN_ADMIN_SERVICE_H_

#include <utility>

#include "grpcpp/grpcpp.h"
#include "lamppost/kv/v1/admin_service.grpc.pb.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/server/admin/fault_admin.h"
#include "services/kv/server/admin/member_admin.h"
#include "services/kv/server/admin/snapshot_calls.h"
#include "services/kv/server/admin/trace_calls.h"
#include "services/kv/server/calls/node_context.h"
#include "services/kv/server/links/faulty_outbox.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

// All methods use raw bytes; see services/server/grpc/call_context.h.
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
                                        v1::AdminService::WithRawCallbackMethod_HandOver<
                                            v1::AdminService::Service>>>>>>>>>>>>;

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
  grpc::ServerUnaryReactor* HandOver(Context* context, const Bytes* in, Bytes* out) override;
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

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_ADMIN_ADMIN_SERVICE_H_
