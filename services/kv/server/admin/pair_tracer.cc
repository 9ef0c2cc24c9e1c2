#include "services/kv/server/admin/pair_tracer.h"

#include <optional>
#include <utility>

#include "absl/algorithm/container.h"
#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {
namespace {

ClaimResult ClaimOf(const FailoverStatus& status) {
  return status.witness ? status.witness->claim : ClaimResult::kNone;
}

std::optional<v1::TraceEventKind> KindOfResult(ClaimResult result) {
  switch (result) {
    case ClaimResult::kNone:
    case ClaimResult::kPending:
      return std::nullopt;
    case ClaimResult::kGranted:
      return v1::TRACE_EVENT_KIND_CLAIM_GRANTED;
    case ClaimResult::kRefused:
      return v1::TRACE_EVENT_KIND_CLAIM_REFUSED;
    case ClaimResult::kUnanswered:
      return v1::TRACE_EVENT_KIND_CLAIM_UNANSWERED;
  }
  return std::nullopt;
}

bool IsReplayed(const absl::StatusOr<WriteResult>& result) {
  return result.ok() ? result->replayed : ErrorMetadata(result.status()).contains("replayed");
}

}  // namespace

// Describe shortens the key as for a write, so that a filter finds all events of a key.
void AddTraceKey(const std::string& key, v1::TraceEvent* event) {
  if (key.empty() || static_cast<size_t>(event->keys_size()) == TracePoint::kKeysMax) return;
  TracePoint point;
  Describe({{key, Version()}}, &point);
  if (!point.keys.empty() && !absl::c_linear_search(event->keys(), point.keys[0]))
    event->add_keys(point.keys[0]);
}

std::string TraceErrorOf(const absl::Status& error) {
  if (error.ok()) return "";
  const std::string reason = ErrorReason(error);
  return reason.empty() ? absl::StatusCodeToString(error.code()) : reason;
}

PairTracer::PairTracer(const RawNode* node)
    : clock_(*node->clock()),
      replicator_(node->replicator()),
      failover_(*node->failover()),
      primary_(failover_.status().primary),
      detail_(failover_.status().detail),
      claim_(ClaimOf(failover_.status())),
      written_counter_(replicator_.last_written_counter()) {}

v1::TraceEvent PairTracer::Note(v1::TraceEventKind kind) const {
  v1::TraceEvent note;
  note.set_kind(kind);
  note.set_counter(clock_.now());
  note.set_previous_counter(note.counter());
  note.set_primary(primary_);
  return note;
}

void PairTracer::OnCall(ProposalId id, const Proposal& proposal) {
  if (proposal.request_id.empty()) return;
  v1::TraceEvent& call = calls_[id];
  call.set_request_id(proposal.request_id);
  for (const Operation& operation : proposal.operations) AddTraceKey(operation.key, &call);
}

// The undo then writes to the conflict ledger, so its note needs the counter from before that.
void PairTracer::OnUndo(const std::string& stored_key) {
  if (IsInternalKey(stored_key)) return;
  if (undone_keys_.empty()) undo_counter_ = clock_.now();
  undone_keys_.emplace(OwnerOf(stored_key));
}

// The witness's answer causes a change of the primary, and the loss of a primary causes a claim.
std::vector<v1::TraceEvent> PairTracer::OnDecided(const Output& output) {
  Notes notes;
  const ClaimResult before = std::exchange(claim_, ClaimOf(failover_.status()));
  AddUndo(&notes);
  AddReplays(output.replies, &notes);
  AddConfirmations(&notes);
  AddWait(output.trace.points, &notes);
  if (const auto kind = KindOfResult(claim_); kind && claim_ != before) notes.push_back(Note(*kind));
  AddChangeOfPair(&notes);
  if (claim_ == ClaimResult::kPending && claim_ != before) notes.push_back(Note(v1::TRACE_EVENT_KIND_CLAIM));
  return notes;
}

void PairTracer::AddUndo(Notes* notes) {
  if (undone_keys_.empty()) return;
  v1::TraceEvent& note = notes->emplace_back(Note(v1::TRACE_EVENT_KIND_UNDO));
  note.set_counter(undo_counter_);
  note.set_previous_counter(undo_counter_);
  note.set_entries(undone_keys_.size());
  for (const std::string& key : std::exchange(undone_keys_, {})) AddTraceKey(key, &note);
}

void PairTracer::AddReplays(const std::vector<Reply>& replies, Notes* notes) {
  for (const Reply& reply : replies) {
    const auto call = calls_.extract(reply.id);
    if (call.empty() || !IsReplayed(reply.result)) continue;
    v1::TraceEvent& note = notes->emplace_back(Note(v1::TRACE_EVENT_KIND_REPLAY));
    note.MergeFrom(call.mapped());
    note.set_error(TraceErrorOf(reply.result.status()));
    if (!reply.result.ok()) continue;
    if (reply.result->sum && !note.keys().empty())
      note.set_detail(absl::StrCat(note.keys(0), " = ", *reply.result->sum));
    if (reply.result->version.counter == 0) continue;
    note.set_write_counter(reply.result->version.counter);
    note.set_peer(reply.result->version.origin.node_id);
  }
}

void PairTracer::AddConfirmations(Notes* notes) {
  const uint64_t confirmed = failover_.confirmed_counter();
  if (confirmed == UINT64_MAX) waits_.clear();  // The node serves alone, or is no longer the primary.
  for (; !waits_.empty() && waits_.front().write_counter() <= confirmed; waits_.pop_front()) {
    v1::TraceEvent& note = notes->emplace_back(std::move(waits_.front()));
    note.MergeFrom(Note(v1::TRACE_EVENT_KIND_CONFIRMATION));
  }
}

void PairTracer::AddWait(const std::vector<TracePoint>& points, Notes* notes) {
  const uint64_t before = std::exchange(written_counter_, replicator_.last_written_counter());
  if (written_counter_ == before || written_counter_ <= failover_.confirmed_counter()) return;
  v1::TraceEvent& note = notes->emplace_back(Note(v1::TRACE_EVENT_KIND_WAIT));
  note.set_write_counter(written_counter_);
  for (const Peer& peer : replicator_.peers()) {
    if (!peer.is_retired()) note.set_peer(peer.node_id());
  }
  for (const TracePoint& point : points) {
    if (point.kind != TraceKind::kWrite) continue;
    if (note.detail().empty()) note.set_detail(point.detail);
    for (const std::string& key : point.keys) AddTraceKey(key, &note);
  }
  waits_.push_back(note);
  if (waits_.size() > Tracer::kPointsMax) waits_.pop_front();
}

void PairTracer::AddChangeOfPair(Notes* notes) {
  const FailoverStatus& status = failover_.status();
  if (status.primary == primary_ && status.detail == detail_) return;
  primary_ = status.primary;
  v1::TraceEvent& note = notes->emplace_back(NotePrimary());
  if (std::exchange(detail_, status.detail) != status.detail) note.set_detail(detail_);
}

}  // namespace lamppost::kv
