// Implements SetLinkFault, ClearLinkFaults and ListLinkFaults. Thread-safe.
#ifndef LAMPPOST_SERVICES_KV_SERVER_ADMIN_FAULT_ADMIN_H_
#define LAMPPOST_SERVICES_KV_SERVER_ADMIN_FAULT_ADMIN_H_

#include <memory>

#include "lamppost/kv/v1/faults.pb.h"
#include "services/kv/server/calls/node_context.h"
#include "services/kv/server/links/faulty_outbox.h"
#include "services/server/grpc/call_context.h"

namespace lamppost::kv {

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

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_ADMIN_FAULT_ADMIN_H_
