// Implements RescueService. Thread-safe.
#ifndef LAMPPOST_SERVICES_KV_SERVER_ADMIN_RESCUE_SERVICE_H_
#define LAMPPOST_SERVICES_KV_SERVER_ADMIN_RESCUE_SERVICE_H_

#include "grpcpp/grpcpp.h"
#include "lamppost/kv/internal/v1/rescue_service.grpc.pb.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/server/calls/node_context.h"

namespace lamppost::kv {

class RescueServiceImpl
    : public internal::v1::RescueService::WithRawCallbackMethod_Rescue<internal::v1::RescueService::Service> {
 public:
  // The context must outlive the service.
  RescueServiceImpl(Limits limits, NodeContext* node_context)
      : limits_(limits), node_context_(node_context) {}

  grpc::ServerUnaryReactor* Rescue(grpc::CallbackServerContext* context, const grpc::ByteBuffer* in,
                                   grpc::ByteBuffer* out) override;

 private:
  const Limits limits_;
  NodeContext* const node_context_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_ADMIN_RESCUE_SERVICE_H_
