#include "services/kv/server/admin/fault_admin.h"

#include <algorithm>
#include <memory>
#include <string>
#include <utility>

#include "absl/strings/str_cat.h"
#include "services/common/duration_proto.h"
#include "services/common/error.h"
#include "services/common/log.h"
#include "services/common/reasons.h"
#include "services/kv/core/node/raw_node.h"
#include "services/kv/driver/driver.h"
#include "services/kv/server/calls/node_context.h"

namespace lamppost::kv {
namespace {

constexpr uint64_t kFaultDurationMaxMs = uint64_t{7} * 24 * 60 * 60 * 1000;

absl::Status Disabled() {
  return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kFaultsDisabled,
                   "fault injection is disabled: the node was not started with --enable-faults");
}

absl::Status Invalid(absl::string_view message) {
  return InvalidInput(reasons::kFaultInvalid, message);
}

LinkFault FaultFromProto(const v1::LinkFault& message) {
  LinkFault fault;
  fault.cut = message.cut();
  fault.delay_ms = MsOf(message.delay());
  fault.jitter_ms = MsOf(message.jitter());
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

void FillTimeLeft(uint64_t until_ms, uint64_t now_ms, v1::LinkFault* message) {
  if (until_ms > 0) *message->mutable_duration() = DurationOfMs(std::max(until_ms, now_ms + 1) - now_ms);
}

void FillFault(const FaultyOutbox::Listed& listed, uint64_t now_ms, v1::LinkFault* message) {
  message->set_to(listed.to);
  message->set_cut(listed.fault.cut);
  if (listed.fault.delay_ms > 0) *message->mutable_delay() = DurationOfMs(listed.fault.delay_ms);
  if (listed.fault.jitter_ms > 0) *message->mutable_jitter() = DurationOfMs(listed.fault.jitter_ms);
  message->set_drop(listed.fault.drop);
  message->set_duplicate(listed.fault.duplicate);
  message->set_reorder(listed.fault.reorder);
  FillTimeLeft(listed.fault.until_ms, now_ms, message);
  FillCounts(listed.counts, message);
}

absl::Status CheckShape(const v1::LinkFault& message) {
  if (std::min({SignedMsOf(message.delay()), SignedMsOf(message.jitter()), SignedMsOf(message.duration())}) <
      0)
    return Invalid("the delay, jitter and duration of a fault must not be negative");
  if (MsOf(message.duration()) > kFaultDurationMaxMs) return Invalid("a fault can last at most a week");
  const LinkFault fault = FaultFromProto(message);
  if (!message.pause()) return CheckFault(fault);
  if (!fault.IsNone() || !message.to().empty())
    return Invalid("a pause affects all links, so it has no destination and no other faults");
  return absl::OkStatus();
}

// Checks that this node has a link to the other node, or to the witness.
absl::Status CheckLink(const RawNode& node, const std::string& to) {
  const ReplicatorView& replicator = node.replicator();
  if (to == replicator.me().node_id) {
    return InvalidInput(reasons::kLinkToSelf, absl::StrCat("node ", to, " has no link to itself"));
  }
  const bool is_peer = std::any_of(
      replicator.peers().begin(), replicator.peers().end(),
      [&](const Peer& peer) { return !peer.is_retired() && !to.empty() && peer.node_id() == to; });
  if (is_peer) return absl::OkStatus();
  if (to == FaultyOutbox::kWitness) {
    if (node.failover() != nullptr && !node.failover()->state().witness.url.empty()) return absl::OkStatus();
    return MakeError(absl::StatusCode::kNotFound, reasons::kMemberUnknown,
                     absl::StrCat("node ", replicator.me().node_id, " has no witness"));
  }
  return MakeError(absl::StatusCode::kNotFound, reasons::kMemberUnknown,
                   absl::StrCat("node ", replicator.me().node_id, " has no link to a node '", to, "'"));
}

}  // namespace

void FaultAdmin::Set(std::unique_ptr<SetCall> call) {
  if (faults_ == nullptr) return SetCall::Fail(std::move(call), Disabled());
  if (absl::Status status = CheckShape(call->request().fault()); !status.ok()) {
    return SetCall::Fail(std::move(call), status);
  }
  auto pending = std::make_shared<PendingCall<SetCall>>(std::move(call));
  PostCall(node_context_->driver(), pending, [this, pending](RawNode* node) {
    const v1::LinkFault& requested = pending->call->request().fault();
    const uint64_t duration_ms = MsOf(requested.duration());
    const uint64_t until_ms = duration_ms == 0 ? 0 : MonotonicMs() + duration_ms;
    const std::string ends =
        until_ms == 0 ? "when it is cleared" : absl::StrCat("after ", duration_ms, " ms");
    if (requested.pause()) {
      Log(LogLevel::kWarn, "replication is paused by an injected fault", {{"ends", ends}});
      faults_->Pause(until_ms);
      return SetCall::Answer(std::move(pending->call));
    }
    if (absl::Status status = CheckLink(*node, requested.to()); !status.ok()) {
      return SetCall::Fail(std::move(pending->call), status);
    }
    LinkFault fault = FaultFromProto(requested);
    fault.until_ms = until_ms;
    Log(LogLevel::kWarn, "a link has an injected fault",
        {{"to", requested.to()},
         {"cut", requested.cut()},
         {"delay_ms", MsOf(requested.delay())},
         {"ends", ends}});
    faults_->Set(requested.to(), fault);
    SetCall::Answer(std::move(pending->call));
  });
}

void FaultAdmin::Clear(std::unique_ptr<ClearCall> call) {
  if (faults_ == nullptr) return ClearCall::Fail(std::move(call), Disabled());
  auto pending = std::make_shared<PendingCall<ClearCall>>(std::move(call));
  PostCall(node_context_->driver(), pending, [this, pending](RawNode*) {
    const std::string& to = pending->call->request().to();
    const size_t cleared = to.empty() ? faults_->ClearAll() : faults_->Clear(to);
    pending->call->response()->set_cleared(static_cast<uint32_t>(cleared));
    ClearCall::Answer(std::move(pending->call));
  });
}

void FaultAdmin::List(std::unique_ptr<ListCall> call) {
  if (faults_ == nullptr) return ListCall::Fail(std::move(call), Disabled());
  auto pending = std::make_shared<PendingCall<ListCall>>(std::move(call));
  PostCall(node_context_->driver(), pending, [this, pending](RawNode*) {
    v1::ListLinkFaultsResponse* const response = pending->call->response();
    const uint64_t now_ms = MonotonicMs();
    if (faults_->IsPaused()) {
      v1::LinkFault* const pause = response->add_faults();
      pause->set_pause(true);
      FillTimeLeft(faults_->paused_until_ms(), now_ms, pause);
      FillCounts(faults_->pause_counts(), pause);
    }
    for (const FaultyOutbox::Listed& listed : faults_->List())
      FillFault(listed, now_ms, response->add_faults());
    ListCall::Answer(std::move(pending->call));
  });
}

}  // namespace lamppost::kv
