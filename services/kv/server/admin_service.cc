#include "services/kv/server/admin_service.h"

#include <algorithm>
#include <memory>
#include <string>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "grpcpp/grpcpp.h"
#include "lamppost/kv/v1/kv_service.grpc.pb.h"
#include "services/common/address.h"
#include "services/common/clock_proto.h"
#include "services/common/error.h"
#include "services/common/grpc_status.h"
#include "services/common/log.h"
#include "services/kv/core/membership.h"
#include "services/kv/core/messages.h"
#include "services/kv/core/record.h"
#include "services/kv/server/codec.h"
#include "services/kv/server/driver.h"
#include "services/kv/server/kv_service.h"
#include "services/kv/server/node_context.h"
#include "services/security/tls.h"

namespace lamppost::kv {
namespace {

constexpr uint64_t kFaultDurationMaxMs = uint64_t{7} * 24 * 60 * 60 * 1000;

absl::Status Disabled() {
  return MakeError(absl::StatusCode::kFailedPrecondition, "FAULTS_DISABLED",
                   "the node was not started with --enable-faults");
}

absl::Status Invalid(absl::string_view message) {
  return MakeError(absl::StatusCode::kInvalidArgument, "FAULT_INVALID", message);
}

LinkFault FaultFromProto(const v1::LinkFault& message) {
  LinkFault fault;
  fault.cut = message.cut();
  fault.delay_ms = message.delay_ms();
  fault.jitter_ms = message.jitter_ms();
  fault.drop = message.drop();
  fault.duplicate = message.duplicate();
  fault.reorder = message.reorder();
  return fault;
}

void FillCounts(const FaultyOutbox::Counts& counts, v1::LinkFault* message) {
  message->set_dropped(counts.dropped);
  message->set_delayed(counts.delayed);
  message->set_duplicated(counts.duplicated);
}

uint64_t LeftMs(uint64_t until_ms, uint64_t now_ms) {
  return until_ms == 0 ? 0 : std::max(until_ms, now_ms + 1) - now_ms;
}

void FillFault(const FaultyOutbox::Listed& listed, uint64_t now_ms, v1::LinkFault* message) {
  message->set_to(listed.to);
  message->set_cut(listed.fault.cut);
  message->set_delay_ms(listed.fault.delay_ms);
  message->set_jitter_ms(listed.fault.jitter_ms);
  message->set_drop(listed.fault.drop);
  message->set_duplicate(listed.fault.duplicate);
  message->set_reorder(listed.fault.reorder);
  message->set_for_ms(LeftMs(listed.fault.until_ms, now_ms));
  FillCounts(listed.counts, message);
}

absl::Status CheckShape(const v1::LinkFault& message) {
  if (message.for_ms() > kFaultDurationMaxMs) return Invalid("a fault can last at most a week");
  const LinkFault fault = FaultFromProto(message);
  if (!message.pause()) return CheckFault(fault);
  if (!fault.IsNone() || !message.to().empty())
    return Invalid("a pause affects all links, so it has no destination and no other faults");
  return absl::OkStatus();
}

// Checks that this node has a link to the other node.
absl::Status CheckLink(const Replica& replica, const std::string& to) {
  if (to == replica.me().node_id) {
    return MakeError(absl::StatusCode::kInvalidArgument, "LINK_TO_SELF",
                     absl::StrCat("node ", to, " has no link to itself"));
  }
  const bool is_peer = std::any_of(replica.peers().begin(), replica.peers().end(), [&](const Peer& peer) {
    return !peer.is_retired() && !to.empty() && peer.node_id() == to;
  });
  if (is_peer) return absl::OkStatus();
  return MakeError(absl::StatusCode::kNotFound, "MEMBER_UNKNOWN",
                   absl::StrCat("node ", replica.me().node_id, " has no link to a node '", to, "'"));
}

}  // namespace

void FaultAdmin::Set(std::unique_ptr<SetCall> call) {
  if (faults_ == nullptr) return SetCall::Fail(std::move(call), Disabled());
  if (absl::Status status = CheckShape(call->request().fault()); !status.ok()) {
    return SetCall::Fail(std::move(call), status);
  }
  auto pending = std::make_shared<PendingCall<SetCall>>(std::move(call));
  PostCall(node_context_->driver(), pending, [this, pending](Replica* replica) {
    const v1::LinkFault& requested = pending->call->request().fault();
    const uint64_t until_ms = requested.for_ms() == 0 ? 0 : MonotonicMs() + requested.for_ms();
    if (requested.pause()) {
      Log(LogLevel::kWarn, "replication is paused by an injected fault", {{"for_ms", requested.for_ms()}});
      faults_->Pause(until_ms);
      return SetCall::Answer(std::move(pending->call));
    }
    if (absl::Status status = CheckLink(*replica, requested.to()); !status.ok()) {
      return SetCall::Fail(std::move(pending->call), status);
    }
    LinkFault fault = FaultFromProto(requested);
    fault.until_ms = until_ms;
    Log(LogLevel::kWarn, "a link has an injected fault",
        {{"to", requested.to()}, {"for_ms", requested.for_ms()}});
    faults_->Set(requested.to(), fault);
    SetCall::Answer(std::move(pending->call));
  });
}

void FaultAdmin::Clear(std::unique_ptr<ClearCall> call) {
  if (faults_ == nullptr) return ClearCall::Fail(std::move(call), Disabled());
  auto pending = std::make_shared<PendingCall<ClearCall>>(std::move(call));
  PostCall(node_context_->driver(), pending, [this, pending](Replica*) {
    const std::string& to = pending->call->request().to();
    const size_t cleared = to.empty() ? faults_->ClearAll() : faults_->Clear(to);
    pending->call->response()->set_cleared(static_cast<uint32_t>(cleared));
    ClearCall::Answer(std::move(pending->call));
  });
}

void FaultAdmin::List(std::unique_ptr<ListCall> call) {
  if (faults_ == nullptr) return ListCall::Fail(std::move(call), Disabled());
  auto pending = std::make_shared<PendingCall<ListCall>>(std::move(call));
  PostCall(node_context_->driver(), pending, [this, pending](Replica*) {
    v1::ListLinkFaultsResponse* const response = pending->call->response();
    const uint64_t now_ms = MonotonicMs();
    if (faults_->IsPaused()) {
      v1::LinkFault* const pause = response->add_faults();
      pause->set_pause(true);
      pause->set_for_ms(LeftMs(faults_->paused_until_ms(), now_ms));
      FillCounts(faults_->pause_counts(), pause);
    }
    for (const FaultyOutbox::Listed& listed : faults_->List())
      FillFault(listed, now_ms, response->add_faults());
    ListCall::Answer(std::move(pending->call));
  });
}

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

// Writes a proposal that the replica has accepted, and answers the call. Answers it at once if the proposal
// has no operations. Driver thread only.
template <typename Call>
void Write(Driver* driver, absl::StatusOr<Proposal> proposal, std::unique_ptr<Call> call) {
  if (!proposal.ok()) return Call::Fail(std::move(call), proposal.status());
  if (proposal->operations.empty()) return Call::Answer(std::move(call));
  uint64_t bytes = 0;
  for (const Operation& operation : proposal->operations) {
    bytes += operation.key.size() + operation.value->bytes.size();
  }
  driver->Propose(*std::move(proposal), bytes, new RecordWaiter<Call>(std::move(call)));
}

absl::Status CheckIdentity(const NodeIdentity& found, const std::string& cluster,
                           const std::string& wanted_id) {
  const auto mismatch = [](absl::string_view message) {
    return MakeError(absl::StatusCode::kFailedPrecondition, "MEMBER_MISMATCH", message);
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
      return MakeError(absl::StatusCode::kFailedPrecondition, "MEMBER_MISMATCH",
                       absl::StrCat("the server at ", url, " is not a lamppost-kv"));
    default:
      return MakeRetryableError(absl::StatusCode::kUnavailable, "MEMBER_UNREACHABLE", message, 1000);
  }
}

// The cluster may have deleted keys that the new node still has, and collected their tombstones, because it
// did not wait for a node that was no member.
absl::Status NotEmpty(const std::string& node_id) {
  return MakeError(absl::StatusCode::kFailedPrecondition, "MEMBER_NOT_EMPTY",
                   absl::StrCat("node ", node_id,
                                " holds data of other nodes, which this cluster may have deleted since: "
                                "empty its data directory, start it again, and add it then"));
}

}  // namespace

void FillMembers(const Replica& replica, uint64_t now_ms, uint64_t now_unix_ms,
                 v1::ListMembersResponse* response) {
  v1::Member* self = response->add_members();
  self->set_node_id(replica.me().node_id);
  self->set_state(replica.local_state().removed ? v1::MEMBER_STATE_REMOVED
                                                : StateOf(replica.members().RecordOf(replica.me().node_id)));
  self->set_self(true);
  for (const Peer& peer : replica.peers()) {
    if (peer.is_retired()) continue;
    v1::Member* member = response->add_members();
    member->set_node_id(peer.node_id());
    member->set_address(peer.address());
    member->set_state(StateOf(replica.members().RecordOf(peer.node_id())));
    if (!peer.has_answered()) continue;
    ToProto(now_unix_ms - std::min(now_unix_ms, now_ms - peer.last_answer_ms()),
            member->mutable_last_answer());
  }
  for (const auto& [node_id, recorded] : replica.members().records()) {
    if (recorded.record.state != MemberState::kRemoved || node_id == replica.me().node_id) continue;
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
  PostCall(node_context_->driver(), pending, [pending](Replica* replica) {
    FillMembers(*replica, MonotonicMs(), UnixMs(), pending->call->response());
    ListCall::Answer(std::move(pending->call));
  });
}

void MemberAdmin::Add(std::unique_ptr<AddCall> call, absl::Time deadline) {
  const std::string wanted_id = call->request().node_id();
  const absl::StatusOr<Address> address = ParseAddress(call->request().address());
  absl::Status status;
  if (!address.ok()) {
    status = MakeError(absl::StatusCode::kInvalidArgument, "ADDRESS_INVALID", address.status().message());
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
      refusal = IdentityUnknown(url, found.status());
    }
    if (!refusal.ok()) return AddCall::Fail(std::move(pending->call), refusal);
    const Contents contents = found.ok() && found->has_data_of_others ? Contents::kHasData : Contents::kEmpty;
    Record(std::move(pending->call), found.ok() ? found->node_id : wanted_id, url, contents);
  };
  // Uses at most half of the time until the caller's deadline, so that the caller still receives the answer.
  FetchNodeIdentity(*address, options_.credentials, std::min(now + kProbeMax, now + (deadline - now) / 2),
                    on_answer);
}

void MemberAdmin::Record(std::unique_ptr<AddCall> call, const std::string& node_id,
                         const std::string& address, Contents contents) {
  v1::Member* member = call->response()->mutable_member();
  member->set_node_id(node_id);
  member->set_address(address);
  member->set_state(v1::MEMBER_STATE_MEMBER);
  auto pending = std::make_shared<PendingCall<AddCall>>(std::move(call));
  PostCall(node_context_->driver(), pending, [this, pending, node_id, address, contents](Replica* replica) {
    absl::StatusOr<Proposal> proposal = replica->members().PlanAddition(node_id, address);
    if (proposal.ok() && contents == Contents::kHasData) proposal = NotEmpty(node_id);
    Write(node_context_->driver(), std::move(proposal), std::move(pending->call));
  });
}

void MemberAdmin::Remove(std::unique_ptr<RemoveCall> call) {
  if (absl::Status status = CheckNodeId(call->request().node_id()); !status.ok()) {
    return RemoveCall::Fail(std::move(call), status);
  }
  auto pending = std::make_shared<PendingCall<RemoveCall>>(std::move(call));
  PostCall(node_context_->driver(), pending, [this, pending](Replica* replica) {
    const v1::RemoveMemberRequest& request = pending->call->request();
    const Removal removal = request.force() ? Removal::kForced : Removal::kIfAway;
    absl::StatusOr<Proposal> proposal = replica->members().PlanRemoval(request.node_id(), removal);
    Write(node_context_->driver(), std::move(proposal), std::move(pending->call));
  });
}

using security::Right;

grpc::ServerUnaryReactor* AdminServiceImpl::ListMembers(Context* context, const Bytes* in, Bytes* out) {
  return BeginCall<v1::ListMembersRequest, v1::ListMembersResponse>(
      node_context_, context, in, out, Right::kAdmin,
      [this](std::unique_ptr<MemberAdmin::ListCall> call) { members_.List(std::move(call)); });
}

grpc::ServerUnaryReactor* AdminServiceImpl::AddMember(Context* context, const Bytes* in, Bytes* out) {
  const absl::Time deadline = absl::FromChrono(context->deadline());
  return BeginCall<v1::AddMemberRequest, v1::AddMemberResponse>(
      node_context_, context, in, out, Right::kAdmin,
      [this, deadline](std::unique_ptr<MemberAdmin::AddCall> call) {
        members_.Add(std::move(call), deadline);
      });
}

grpc::ServerUnaryReactor* AdminServiceImpl::RemoveMember(Context* context, const Bytes* in, Bytes* out) {
  return BeginCall<v1::RemoveMemberRequest, v1::RemoveMemberResponse>(
      node_context_, context, in, out, Right::kAdmin,
      [this](std::unique_ptr<MemberAdmin::RemoveCall> call) { members_.Remove(std::move(call)); });
}

grpc::ServerUnaryReactor* AdminServiceImpl::ListConflicts(Context* context, const Bytes* in, Bytes* out) {
  const auto read = [this](const v1::ListConflictsRequest& request, v1::ListConflictsResponse* response) {
    return ConflictPage(*store_, request, UnixMs(), response);
  };
  return HandleRead<v1::ListConflictsRequest, v1::ListConflictsResponse>(node_context_, context, in, out,
                                                                         Right::kAdmin, read);
}

grpc::ServerUnaryReactor* AdminServiceImpl::Explain(Context* context, const Bytes* in, Bytes* out) {
  using Call = RawCall<v1::ExplainRequest, v1::ExplainResponse>;
  const auto explain = [this](std::unique_ptr<Call> call) {
    const absl::Status status = ExplainStored(*store_, call->request(), call->response());
    if (!status.ok()) return Call::Fail(std::move(call), status);
    auto pending = std::make_shared<PendingCall<Call>>(std::move(call));
    PostCall(node_context_->driver(), pending, [pending](Replica* replica) {
      ExplainStability(*replica, pending->call->response());
      Call::Answer(std::move(pending->call));
    });
  };
  return AwaitSession<v1::ExplainRequest, v1::ExplainResponse>(node_context_, context, in, out, Right::kAdmin,
                                                               explain);
}

grpc::ServerUnaryReactor* AdminServiceImpl::SetLinkFault(Context* context, const Bytes* in, Bytes* out) {
  return BeginCall<v1::SetLinkFaultRequest, v1::SetLinkFaultResponse>(
      node_context_, context, in, out, Right::kAdmin,
      [this](std::unique_ptr<FaultAdmin::SetCall> call) { faults_.Set(std::move(call)); });
}

grpc::ServerUnaryReactor* AdminServiceImpl::ClearLinkFaults(Context* context, const Bytes* in, Bytes* out) {
  return BeginCall<v1::ClearLinkFaultsRequest, v1::ClearLinkFaultsResponse>(
      node_context_, context, in, out, Right::kAdmin,
      [this](std::unique_ptr<FaultAdmin::ClearCall> call) { faults_.Clear(std::move(call)); });
}

grpc::ServerUnaryReactor* AdminServiceImpl::ListLinkFaults(Context* context, const Bytes* in, Bytes* out) {
  return BeginCall<v1::ListLinkFaultsRequest, v1::ListLinkFaultsResponse>(
      node_context_, context, in, out, Right::kAdmin,
      [this](std::unique_ptr<FaultAdmin::ListCall> call) { faults_.List(std::move(call)); });
}

grpc::ServerUnaryReactor* AdminServiceImpl::ResolveConflict(Context* context, const Bytes* in, Bytes* out) {
  return HandleWrite<v1::ResolveConflictRequest, v1::ResolveConflictResponse>(limits_, node_context_, context,
                                                                              in, out, Right::kAdmin);
}

namespace {

v1::ArrivalWay WayToProto(Arrival::Way way) {
  switch (way) {
    case Arrival::Way::kUnknown:
      return v1::ARRIVAL_WAY_UNSPECIFIED;
    case Arrival::Way::kWritten:
      return v1::ARRIVAL_WAY_WRITTEN;
    case Arrival::Way::kLive:
      return v1::ARRIVAL_WAY_LIVE;
    case Arrival::Way::kCatchUp:
      return v1::ARRIVAL_WAY_CATCH_UP;
    case Arrival::Way::kFull:
      return v1::ARRIVAL_WAY_FULL;
    case Arrival::Way::kRepair:
      return v1::ARRIVAL_WAY_REPAIR;
    case Arrival::Way::kRestored:
      return v1::ARRIVAL_WAY_RESTORED;
  }
  return v1::ARRIVAL_WAY_UNSPECIFIED;
}

absl::Status ExplainCurrent(const Store& store, const std::string& key, v1::ExplainResponse* response) {
  const absl::StatusOr<std::optional<std::string>> bytes = store.Get(Space::kData, key);
  if (!bytes.ok() || !*bytes) return bytes.status();
  const absl::StatusOr<Version> version = DecodeVersion(**bytes);
  if (!version.ok()) return version.status();
  ToProto(*version, response->mutable_current());
  response->set_expired(!version->IsTombstone() && !version->IsVisible(UnixMs()));
  v1::Arrival* const arrival = response->mutable_arrival();
  arrival->set_way(WayToProto(version->arrival.way));
  arrival->set_from(version->arrival.from);
  if (version->arrival.unix_ms != 0) ToProto(version->arrival.unix_ms, arrival->mutable_at());
  return absl::OkStatus();
}

// Adds the key's entries of the conflict ledger, the latest losers first.
absl::Status ExplainRivals(const Store& store, const std::string& key, v1::ExplainResponse* response) {
  std::string end(kConflictKeyPrefix);
  ++end.back();
  const std::unique_ptr<Cursor> cursor = store.ScanReverse(Space::kData, kConflictKeyPrefix, end);
  const std::string key_end = ConflictKeyEnd(key);
  uint64_t bytes = 0;
  for (; cursor->Valid(); cursor->Next()) {
    if (response->rivals_size() >= kRivalsMax || bytes >= kConflictBytesMax) {
      response->set_has_more_rivals(true);  // The remaining entries may belong to other keys.
      break;
    }
    bytes += cursor->key().size();
    if (!absl::EndsWith(cursor->key(), key_end)) continue;
    const absl::StatusOr<Version> version = DecodeVersion(cursor->value());
    if (!version.ok()) return version.status();
    if (!version->IsVisible(UnixMs())) continue;
    const absl::StatusOr<Conflict> conflict = ReadConflict(cursor->key(), *version);
    if (!conflict.ok()) return conflict.status();
    bytes += cursor->value().size();
    ToProto(*conflict, response->add_rivals());
  }
  return cursor->status();
}

void AddBlocker(const std::string& node_id, const std::string& address, std::string detail,
                v1::ExplainResponse* response) {
  v1::StabilityBlocker* const blocker = response->add_blocked_by();
  blocker->set_node_id(node_id);
  blocker->set_address(address);
  blocker->set_detail(std::move(detail));
}

}  // namespace

absl::Status ExplainStored(const Store& store, const v1::ExplainRequest& request,
                           v1::ExplainResponse* response) {
  if (absl::Status status = CheckKey(request.key()); !status.ok()) return status;
  response->set_key(request.key());
  if (absl::Status status = ExplainCurrent(store, request.key(), response); !status.ok()) return status;
  return ExplainRivals(store, request.key(), response);
}

void ExplainStability(const Replica& replica, v1::ExplainResponse* response) {
  response->set_members(static_cast<uint32_t>(replica.member_count()));
  if (!response->has_current()) return;
  const Timestamp version = lamppost::FromProto(response->current().version());
  const auto progress = [&](const VersionVector& version_vector) {
    return absl::StrCat("has ", ToString(version.origin), " up to ", version_vector.At(version.origin),
                        " only");
  };
  if (!replica.durable_version_vector().Covers(version)) {
    AddBlocker(replica.me().node_id, "", progress(replica.durable_version_vector()), response);
  }
  for (const Peer& peer : replica.peers()) {
    if (peer.is_retired() || (peer.has_answered() && peer.report().durable_version_vector.Covers(version)))
      continue;
    AddBlocker(peer.node_id(), peer.address(),
               peer.has_answered() ? progress(peer.report().durable_version_vector)
                                   : "has not answered since this node started",
               response);
  }
  response->set_stable(response->blocked_by().empty());
}

namespace {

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
  return status.removed() ||
         std::any_of(status.version_vector().begin(), status.version_vector().end(), is_of_other);
}

absl::Status CheckCertified(const grpc::ClientContext& context, const std::string& node_id) {
  const absl::StatusOr<security::Identity> identity = security::PeerIdentity(*context.auth_context());
  if (!identity.ok()) return identity.status();
  if (*identity == security::Identity{security::Identity::Kind::kNode, node_id}) return absl::OkStatus();
  return MakeError(
      absl::StatusCode::kPermissionDenied, "NODE_MISMATCH",
      absl::StrCat("it claims to be node ", node_id, ", but its certificate belongs to ", identity->Text()));
}

}  // namespace

void FetchNodeIdentity(const Address& address, const std::shared_ptr<grpc::ChannelCredentials>& credentials,
                       absl::Time deadline, std::function<void(absl::StatusOr<NodeIdentity>)> done) {
  auto probe = std::make_shared<Probe>();
  grpc::ChannelArguments arguments;
  // Uses a separate connection, because gRPC would delay a retry on one that has failed before.
  arguments.SetInt(GRPC_ARG_USE_LOCAL_SUBCHANNEL_POOL, 1);
  arguments.SetInt(GRPC_ARG_ENABLE_RETRIES, 0);
  arguments.SetInt(GRPC_ARG_ENABLE_HTTP_PROXY, 0);
  probe->stub = v1::KvService::NewStub(grpc::CreateCustomChannel(
      address.Target(), credentials == nullptr ? grpc::InsecureChannelCredentials() : credentials,
      arguments));
  probe->context.set_deadline(absl::ToChronoTime(deadline));
  probe->done = std::move(done);
  probe->stub->async()->Status(
      &probe->context, &probe->request, &probe->response,
      [probe, is_certified = credentials != nullptr](const grpc::Status& grpc_status) {
        absl::Status status = FromGrpcStatus(grpc_status);
        if (status.ok() && is_certified) status = CheckCertified(probe->context, probe->response.node_id());
        if (!status.ok()) return probe->done(status);
        probe->done(NodeIdentity{probe->response.node_id(), probe->response.cluster(),
                                 HasDataOfOthers(probe->response)});
      });
}

}  // namespace lamppost::kv
