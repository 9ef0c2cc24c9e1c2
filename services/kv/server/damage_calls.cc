#include "services/kv/server/damage_calls.h"

#include <chrono>
#include <future>
#include <utility>

#include "lamppost/kv/v1/replication_service.grpc.pb.h"
#include "services/common/grpc_status.h"
#include "services/kv/core/failover/failover.h"
#include "services/kv/server/admin/member_admin.h"
#include "services/kv/server/codec/codec.h"
#include "services/security/tls.h"

namespace lamppost::kv {
namespace {

using ReplicationStub = v1::ReplicationService::Stub;

constexpr absl::Duration kVouchTimeout = absl::Hours(1);
// An offer outlasts two failed repetitions.
constexpr absl::Duration kOfferTimeout = absl::Milliseconds(Failover::kOfferMs / 4);
constexpr absl::Duration kOfferPause = absl::Milliseconds(Failover::kOfferMs / 20);

template <typename Request, typename Response>
absl::StatusOr<Response> CallPeer(const Settings& settings, const Address& peer,
                                  grpc::Status (ReplicationStub::*method)(grpc::ClientContext*,
                                                                          const Request&, Response*),
                                  Request request, absl::Duration timeout,
                                  absl::FunctionRef<bool()> goes_on) {
  const auto credentials = settings.tls.empty() ? nullptr : security::MakePeerCredentials(settings.tls);
  ReplicationStub stub(NewProbeChannel(peer, credentials));
  grpc::ClientContext context;
  context.set_deadline(absl::ToChronoTime(absl::Now() + timeout));
  request.mutable_clock()->set_node_id(settings.node_id);
  request.set_cluster(settings.cluster);
  Response response;
  auto call = std::async(std::launch::async, [&] { return (stub.*method)(&context, request, &response); });
  while (call.wait_for(std::chrono::milliseconds(100)) != std::future_status::ready) {
    if (!goes_on()) context.TryCancel();
  }
  absl::Status status = FromGrpcStatus(call.get());
  if (status.ok() && credentials) status = CheckCertified(context, response.clock().node_id());
  if (!status.ok()) return status;
  return response;
}

}  // namespace

absl::StatusOr<Heir> CallOffer(const Settings& settings, const Address& peer, const Legacy& legacy,
                               absl::FunctionRef<bool()> goes_on) {
  v1::OfferRequest request;
  ToProto(legacy.writes, request.mutable_writes());
  ToProto(legacy.gc_watermark, request.mutable_gc_watermark());
  request.set_cluster_id(legacy.cluster_id.final_value());
  const absl::StatusOr<v1::OfferResponse> response =
      CallPeer(settings, peer, &ReplicationStub::Offer, std::move(request), kOfferTimeout, goes_on);
  if (!response.ok()) return response.status();
  return Heir{response->clock().node_id(), FromProto(response->version_vector())};
}

absl::Status CallVouch(const Settings& settings, const Address& peer, absl::FunctionRef<bool()> goes_on) {
  return CallPeer(settings, peer, &ReplicationStub::Vouch, v1::VouchRequest(), kVouchTimeout, goes_on)
      .status();
}

StandingOffer::StandingOffer(Settings settings, const std::vector<Address>& peers, ClusterId cluster_id)
    : settings_(std::move(settings)) {
  for (const Address& peer : peers) {
    threads_.emplace_back([this, peer, empty = Legacy{{}, {}, cluster_id}] {
      do {
        CallOffer(settings_, peer, empty, [this] { return !ended_.HasBeenNotified(); }).IgnoreError();
      } while (!ended_.WaitForNotificationWithTimeout(kOfferPause));
    });
  }
}

StandingOffer::~StandingOffer() {
  ended_.Notify();
  for (std::thread& thread : threads_) thread.join();
}

}  // namespace lamppost::kv
