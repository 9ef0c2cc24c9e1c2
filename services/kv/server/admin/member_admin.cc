#include "services/kv/server/admin/member_admin.h"

#include <algorithm>
#include <memory>
#include <string>
#include <utility>

#include "absl/strings/str_cat.h"
#include "grpcpp/grpcpp.h"
#include "lamppost/kv/v1/kv_service.grpc.pb.h"
#include "services/common/address.h"
#include "services/common/clock_proto.h"
#include "services/common/error.h"
#include "services/common/grpc_status.h"
#include "services/common/reasons.h"
#include "services/kv/core/node/raw_node.h"
#include "services/kv/core/replication/membership.h"
#include "services/kv/core/store/proposal.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/driver/driver.h"
#include "services/kv/server/calls/node_context.h"
#include "services/kv/server/codec/codec.h"
#include "services/security/tls.h"

namespace lamppost::kv {
namespace {

// How long AddMember waits for the identity of the new node. A running node answers at once.
constexpr absl::Duration kProbeMax = absl::Seconds(2);

v1::MemberState StateOf(const MemberRecord* record) {
  if (record == nullptr) return v1::MEMBER_STATE_SEED;
  return record->state == MemberState::kMember ? v1::MEMBER_STATE_MEMBER : v1::MEMBER_STATE_REMOVED;
}

// Ends the call once a membership record is durable.
template <typename Call>
class RecordWaiter : public WriteWaiter {
 public:
  explicit RecordWaiter(std::unique_ptr<Call> call) : call_(std::move(call)) {}

  void Done(const absl::StatusOr<WriteResult>& result) override {
    const std::unique_ptr<RecordWaiter> self(this);
    if (!result.ok()) return Call::Fail(std::move(call_), result.status());
    Call::Answer(std::move(call_));
  }

 private:
  std::unique_ptr<Call> call_;
};

// Writes a proposal that the replicator has accepted, and answers the call. Answers it at once if the
// proposal has no operations. Driver thread only.
template <typename Call>
void Write(Driver* driver, absl::StatusOr<Proposal> proposal, std::unique_ptr<Call> call) {
  if (!proposal.ok()) return Call::Fail(std::move(call), proposal.status());
  if (proposal->operations.empty()) return Call::Answer(std::move(call));
  uint64_t bytes = 0;
  for (const Operation& operation : proposal->operations) {
    bytes += operation.key.size() + operation.As<action::Put>()->value.bytes.size();
  }
  driver->Propose(*std::move(proposal), bytes, new RecordWaiter<Call>(std::move(call)));
}

absl::Status CheckIdentity(const NodeIdentity& found, const std::string& cluster,
                           const std::string& wanted_id) {
  const auto mismatch = [](absl::string_view message) {
    return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kMemberMismatch, message);
  };
  if (found.cluster != cluster) {
    return mismatch(
        absl::StrCat("the node at this address belongs to cluster ", found.cluster, ", not to ", cluster));
  }
  if (!wanted_id.empty() && found.node_id != wanted_id) {
    return mismatch(absl::StrCat("the node at this address is ", found.node_id, ", not ", wanted_id));
  }
  return CheckNodeId(found.node_id);
}

// Returns the error of AddMember if the new node has not reported its identity. The caller is asked to retry
// only if that may help.
absl::Status IdentityUnknown(const std::string& url, const absl::Status& why) {
  const std::string message =
      absl::StrCat("cannot get the identity of the node at ", url, ": ", why.message());
  switch (why.code()) {
    case absl::StatusCode::kUnauthenticated:
    case absl::StatusCode::kPermissionDenied:
      return WithMessage(why, message);
    case absl::StatusCode::kUnimplemented:
      return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kMemberMismatch,
                       absl::StrCat("the server at ", url, " is not a lamppost-kv"));
    default:
      return MakeRetryableError(absl::StatusCode::kUnavailable, reasons::kMemberUnreachable, message, 1000);
  }
}

// The cluster may have deleted keys that the new node still has, and collected their tombstones, because it
// did not wait for a node that was no member.
absl::Status CheckContents(const NodeIdentity& found, const ClusterId& own) {
  constexpr char kAdvice[] =
      ". Keep a copy with 'lamppost snapshot save' on that node, restart the node with an empty data "
      "directory, and then add it";
  if (!found.cluster_id.empty() && found.cluster_id != own.ToHex()) {
    return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kMemberMismatch,
                     absl::StrCat("node ", found.node_id, " belongs to the cluster with the id ",
                                  found.cluster_id, ", not to ", own.ToHex(), kAdvice));
  }
  if (!found.has_data_of_others) return absl::OkStatus();
  return MakeError(
      absl::StatusCode::kFailedPrecondition, reasons::kMemberNotEmpty,
      absl::StrCat("node ", found.node_id,
                   " holds data of other nodes, which this cluster may have deleted since", kAdvice));
}

absl::Status CheckShape(const NodeIdentity& found, Shape own) {
  if (found.is_witness) {
    return MakeError(
        absl::StatusCode::kFailedPrecondition, reasons::kShapeMismatch,
        absl::StrCat("cannot add ", found.node_id,
                     ": it is a witness, and a witness is not a member; name it in --witness instead"));
  }
  if (found.shape.value_or(own) == own) return absl::OkStatus();
  return MakeError(
      absl::StatusCode::kFailedPrecondition, reasons::kShapeMismatch,
      absl::StrCat("cannot add ", found.node_id, ": it belongs to a ",
                   own == Shape::kPair
                       ? "cluster, but this node to a pair; restart it with --pair"
                       : "pair, but this node to a cluster; restart it with an empty data directory, "
                         "and without --pair, --witness and --redis-port"));
}

// A Status call to another node, with everything that must outlive it.
struct Probe {
  std::unique_ptr<v1::KvService::Stub> stub;
  grpc::ClientContext context;
  v1::StatusRequest request;
  v1::StatusResponse response;
  std::function<void(absl::StatusOr<NodeIdentity>)> done;
};

bool HasDataOfOthers(const v1::StatusResponse& status) {
  if (status.keys() == 0 && status.tombstones() == 0) return false;
  const auto is_of_other = [&](const auto& entry) { return entry.origin().node_id() != status.node_id(); };
  return status.state() == v1::NODE_STATE_REMOVED ||
         std::any_of(status.version_vector().begin(), status.version_vector().end(), is_of_other);
}

}  // namespace

absl::Status CheckCertified(const grpc::ClientContext& context, const std::string& node_id) {
  const absl::StatusOr<security::Identity> identity = security::PeerIdentity(*context.auth_context());
  if (!identity.ok()) return identity.status();
  if (*identity == security::Identity{security::Identity::Kind::kNode, node_id}) return absl::OkStatus();
  return MakeError(
      absl::StatusCode::kPermissionDenied, reasons::kNodeMismatch,
      absl::StrCat("it claims to be node ", node_id, ", but its certificate belongs to ", identity->Text()));
}

std::shared_ptr<grpc::Channel> NewProbeChannel(const Address& address,
                                               const std::shared_ptr<grpc::ChannelCredentials>& credentials) {
  grpc::ChannelArguments arguments;
  // Uses a separate connection, because gRPC would delay a retry on one that has failed before.
  arguments.SetInt(GRPC_ARG_USE_LOCAL_SUBCHANNEL_POOL, 1);
  arguments.SetInt(GRPC_ARG_ENABLE_RETRIES, 0);
  arguments.SetInt(GRPC_ARG_ENABLE_HTTP_PROXY, 0);
  // Ends a long call if the other node freezes.
  arguments.SetInt(GRPC_ARG_KEEPALIVE_TIME_MS, 10'000);
  arguments.SetInt(GRPC_ARG_HTTP2_MAX_PINGS_WITHOUT_DATA, 0);
  return grpc::CreateCustomChannel(
      address.Target(), credentials == nullptr ? grpc::InsecureChannelCredentials() : credentials, arguments);
}

void FetchNodeIdentity(const Address& address, const std::shared_ptr<grpc::ChannelCredentials>& credentials,
                       absl::Time deadline, std::function<void(absl::StatusOr<NodeIdentity>)> done) {
  auto probe = std::make_shared<Probe>();
  probe->stub = v1::KvService::NewStub(NewProbeChannel(address, credentials));
  probe->context.set_deadline(absl::ToChronoTime(deadline));
  probe->done = std::move(done);
  probe->request.mutable_clock();  // A Status ignores the counter.
  probe->stub->async()->Status(
      &probe->context, &probe->request, &probe->response,
      [probe, is_certified = credentials != nullptr](const grpc::Status& grpc_status) {
        absl::Status status = FromGrpcStatus(grpc_status);
        if (status.ok() && is_certified) status = CheckCertified(probe->context, probe->response.node_id());
        if (!status.ok()) return probe->done(status);
        probe->done(NodeIdentity{probe->response.node_id(), probe->response.cluster(),
                                 probe->response.cluster_id(), HasDataOfOthers(probe->response),
                                 probe->response.shape() == v1::SHAPE_PAIR ? Shape::kPair : Shape::kCluster,
                                 probe->response.shape() == v1::SHAPE_WITNESS});
      });
}

void FillMembers(const ReplicatorView& replicator, uint64_t now_ms, uint64_t now_unix_ms,
                 v1::ListMembersResponse* response) {
  v1::Member* self = response->add_members();
  self->set_node_id(replicator.me().node_id);
  self->set_state(replicator.local_state().removed
                      ? v1::MEMBER_STATE_REMOVED
                      : StateOf(replicator.members().RecordOf(replicator.me().node_id)));
  self->set_self(true);
  for (const Peer& peer : replicator.peers()) {
    if (peer.is_retired()) continue;
    v1::Member* member = response->add_members();
    member->set_node_id(peer.node_id());
    member->set_address(peer.address());
    member->set_state(StateOf(replicator.members().RecordOf(peer.node_id())));
    if (!peer.has_answered()) continue;
    ToProto(now_unix_ms - std::min(now_unix_ms, now_ms - peer.last_answer_ms()),
            member->mutable_last_answer_at());
  }
  for (const auto& [node_id, recorded] : replicator.members().records()) {
    if (recorded.record.state != MemberState::kRemoved || node_id == replicator.me().node_id) continue;
    v1::Member* member = response->add_members();
    member->set_node_id(node_id);
    member->set_address(recorded.record.address);
    member->set_state(v1::MEMBER_STATE_REMOVED);
  }
  std::sort(response->mutable_members()->begin(), response->mutable_members()->end(),
            [](const v1::Member& a, const v1::Member& b) {
              return std::tie(a.node_id(), a.address()) < std::tie(b.node_id(), b.address());
            });
}

void MemberAdmin::List(std::unique_ptr<ListCall> call) {
  auto pending = std::make_shared<PendingCall<ListCall>>(std::move(call));
  PostCall(node_context_->driver(), pending, [pending](RawNode* node) {
    FillMembers(node->replicator(), MonotonicMs(), UnixMs(), pending->call->response());
    ListCall::Answer(std::move(pending->call));
  });
}

void MemberAdmin::Add(std::unique_ptr<AddCall> call, absl::Time deadline) {
  const std::string wanted_id = call->request().node_id();
  const absl::StatusOr<Address> address = ParseAddress(call->request().address());
  absl::Status status;
  if (node_context_->is_witness()) {
    status = NodeIsWitness();
  } else if (!address.ok()) {
    status = InvalidInput(reasons::kAddressInvalid, address.status().message());
  } else if (!wanted_id.empty()) {
    status = CheckNodeId(wanted_id);
  }
  if (!status.ok()) return AddCall::Fail(std::move(call), status);
  const std::string url = address->Url(  // The same form as the addresses of --peers.
      options_.credentials == nullptr ? Transport::kPlainText : Transport::kTls);
  auto pending = std::make_shared<PendingCall<AddCall>>(std::move(call));
  const absl::Time now = absl::Now();
  const auto on_answer = [this, pending, wanted_id, url](const absl::StatusOr<NodeIdentity>& found) {
    // A node with a known id need not be running yet.
    const bool is_absent = absl::IsUnavailable(found.status()) || absl::IsDeadlineExceeded(found.status());
    absl::Status refusal;
    if (found.ok()) {
      refusal = CheckIdentity(*found, options_.cluster, wanted_id);
    } else if (wanted_id.empty() || !is_absent) {
      return ReportUnknown(std::move(pending->call), url, found.status());
    }
    if (!refusal.ok()) return AddCall::Fail(std::move(pending->call), refusal);
    Record(std::move(pending->call), found.value_or(NodeIdentity{wanted_id, "", ""}), url);
  };
  // Uses at most half of the time until the caller's deadline, so that the caller still receives the answer.
  FetchNodeIdentity(*address, options_.credentials, std::min(now + kProbeMax, now + (deadline - now) / 2),
                    on_answer);
}

// The third node of a pair does not start, so waiting for it would not help.
void MemberAdmin::ReportUnknown(std::unique_ptr<AddCall> call, const std::string& address,
                                const absl::Status& why) {
  auto pending = std::make_shared<PendingCall<AddCall>>(std::move(call));
  PostCall(node_context_->driver(), pending, [pending, address, why](RawNode* node) {
    const absl::Status room = node->replicator().members().CheckRoomFor(address);
    AddCall::Fail(std::move(pending->call), room.ok() ? IdentityUnknown(address, why) : room);
  });
}

void MemberAdmin::Record(std::unique_ptr<AddCall> call, const NodeIdentity& found,
                         const std::string& address) {
  v1::Member* member = call->response()->mutable_member();
  member->set_node_id(found.node_id);
  member->set_address(address);
  member->set_state(v1::MEMBER_STATE_MEMBER);
  auto pending = std::make_shared<PendingCall<AddCall>>(std::move(call));
  PostCall(node_context_->driver(), pending, [this, pending, found, address](RawNode* node) {
    absl::StatusOr<Proposal> proposal = node->replicator().members().PlanAddition(found.node_id, address);
    const absl::Status shape = CheckShape(found, node->replicator().options().shape);
    if (proposal.ok() && !shape.ok()) proposal = shape;
    const absl::Status contents = CheckContents(found, node->replicator().cluster_id());
    if (proposal.ok() && !contents.ok()) proposal = contents;
    Write(node_context_->driver(), std::move(proposal), std::move(pending->call));
  });
}

void MemberAdmin::Remove(std::unique_ptr<RemoveCall> call) {
  if (absl::Status status = CheckNodeId(call->request().node_id()); !status.ok()) {
    return RemoveCall::Fail(std::move(call), status);
  }
  auto pending = std::make_shared<PendingCall<RemoveCall>>(std::move(call));
  PostCall(node_context_->driver(), pending, [this, pending](RawNode* node) {
    const v1::RemoveMemberRequest& request = pending->call->request();
    const Removal removal = request.force() ? Removal::kForced : Removal::kIfAway;
    absl::StatusOr<Proposal> proposal = node->replicator().members().PlanRemoval(request.node_id(), removal);
    Write(node_context_->driver(), std::move(proposal), std::move(pending->call));
  });
}

}  // namespace lamppost::kv
