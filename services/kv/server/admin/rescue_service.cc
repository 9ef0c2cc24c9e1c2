#include "services/kv/server/admin/rescue_service.h"

#include <algorithm>
#include <memory>
#include <utility>

#include "services/common/clock_proto.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/node/raw_node.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/value/map_value.h"
#include "services/kv/driver/driver.h"
#include "services/kv/server/calls/kv_service.h"
#include "services/kv/server/calls/witness_record.h"
#include "services/kv/server/codec/codec.h"
#include "services/kv/server/codec/protocol_codec.h"

namespace lamppost::kv {
namespace {

using RescueCall = RawCall<internal::v1::RescueRequest, internal::v1::RescueResponse>;

uint64_t CounterOfRescue(const internal::v1::RescueRequest& request) {
  return std::max(request.clock().counter(), FromProto(request.version_vector()).Max());
}

absl::Status AddRescued(const internal::v1::RescuedVersion& rescued, RescuedWrites* writes) {
  absl::StatusOr<Version> version = DecodeVersion(rescued.version());
  if (!version.ok() || (version->value && !version->IsHeader() && !IsWellFormed(*version->value)))
    return InvalidInput(reasons::kMessageInvalid, "cannot rescue: a version is malformed");
  writes->memory_bytes += VersionMemoryBytes(rescued.key().size(), rescued.version().size());
  writes->versions.push_back({rescued.key(), *std::move(version)});
  return absl::OkStatus();
}

absl::Status AddRewrite(const v1::WriteOperation& operation, const Limits& limits, RescuedWrites* writes) {
  v1::WriteRequest request;
  *request.add_operations() = operation;
  absl::StatusOr<Proposal> proposal = ToProposal(request, limits);
  if (!proposal.ok()) return proposal.status();
  if (absl::Status status = CheckProposal(*proposal, limits); !status.ok()) return status;
  const uint64_t elements = operation.load().elements().elements_size();
  writes->memory_bytes += VersionMemoryBytes(0, operation.ByteSizeLong()) +
                          elements * VersionMemoryBytes(operation.load().key().size(), 0);
  writes->rewrites.push_back(*std::move(proposal));
  return absl::OkStatus();
}

absl::StatusOr<RescuePart> RescuePartOf(const internal::v1::RescueRequest& request, const Limits& limits) {
  if (absl::Status status = CheckProtocol(request.protocol()); !status.ok()) return status;
  RescuePart part{request.id(),
                  request.part(),
                  request.last(),
                  lamppost::FromProto(request.store()),
                  FromProto(request.version_vector()),
                  RescuedWrites()};
  for (const internal::v1::RescuedVersion& rescued : request.versions()) {
    if (absl::Status status = AddRescued(rescued, &part.writes); !status.ok()) return status;
  }
  for (const v1::WriteOperation& operation : request.rewrites()) {
    if (absl::Status status = AddRewrite(operation, limits, &part.writes); !status.ok()) return status;
  }
  return part;
}

// Answers once the merged versions are on stable storage.
void MergeRescued(Driver* driver, const Limits& limits, std::unique_ptr<RescueCall> call) {
  absl::StatusOr<RescuePart> parsed = RescuePartOf(call->request(), limits);
  if (!parsed.ok()) return RescueCall::Fail(std::move(call), parsed.status());
  auto part = std::make_shared<RescuePart>(*std::move(parsed));
  auto pending = std::make_shared<PendingCall<RescueCall>>(std::move(call));
  const auto end = [pending](const absl::Status& result) {
    if (!result.ok()) return RescueCall::Fail(std::move(pending->call), result);
    RescueCall::Answer(std::move(pending->call));
  };
  PostCall(driver, pending, [driver, pending, part, end](RawNode* node) {
    const absl::StatusOr<bool> is_merged = node->Rescue(std::move(*part));
    if (!is_merged.value_or(false)) return end(is_merged.status());
    pending->call->response()->set_merged(true);
    driver->FsyncThen(end);
  });
}

}  // namespace

grpc::ServerUnaryReactor* RescueServiceImpl::Rescue(grpc::CallbackServerContext* context,
                                                    const grpc::ByteBuffer* in, grpc::ByteBuffer* out) {
  return BeginCall<internal::v1::RescueRequest, internal::v1::RescueResponse>(
      node_context_, context, in, out, security::Right::kAdmin,
      [this](std::unique_ptr<RescueCall> call) {
        if (node_context_->is_witness()) return RescueCall::Fail(std::move(call), NodeIsWitness());
        MergeRescued(node_context_->driver(), limits_, std::move(call));
      },
      CounterOfRescue);
}

}  // namespace lamppost::kv
