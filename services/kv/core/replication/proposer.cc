#include "services/kv/core/replication/proposer.h"

#include <algorithm>
#include <functional>
#include <utility>

#include "absl/algorithm/container.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/replication/resolution.h"
#include "services/kv/core/store/transaction.h"
#include "services/kv/core/value/group_element.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {
namespace {

absl::Status OutcomeUnknown(absl::string_view why) {
  return MakeRetryableError(
      absl::StatusCode::kUnavailable, reasons::kOutcomeUnknown,
      absl::StrCat("cannot answer this retry: ", why, "; retry when both nodes are in sync"), 500);
}

// Whether the proposal only frees disk space or changes the membership, so that it may run on a full disk;
// see Exempt::kDeletions.
bool MakesRoom(const Proposal& proposal, uint64_t unix_ms) {
  const auto makes_room = [unix_ms](const Operation& operation) {
    if (const auto* change = operation.As<action::ChangeFields>()) {
      const std::vector<FieldChange>& fields = change->map.fields;
      return std::all_of(fields.begin(), fields.end(),
                         [](const FieldChange& field) { return field.IsDeletion(); });
    }
    if (const auto* change = operation.As<action::ChangeCollection>()) return !change->adds;
    if (const auto* expire = operation.As<action::Expire>())
      return !expire->expiry.to.IsNever() && expire->expiry.to.UnixMs(unix_ms) <= unix_ms;
    return operation.Is<action::Delete, action::Check, action::RemoveExpired>() ||
           absl::StartsWith(operation.key, kMemberKeyPrefix);
  };
  return !proposal.resolution_request &&
         std::all_of(proposal.operations.begin(), proposal.operations.end(), makes_room);
}

// Whether the proposal is subject to the limit on live data (--redis-maxmemory). As in Redis, a client may
// still change expiries, renew locks, run scripts, and consume a stream with a consumer group.
bool AddsLiveData(const Proposal& proposal) {
  if (proposal.is_lock_renewal) return false;
  return proposal.resolution_request || absl::c_any_of(proposal.operations, [](const Operation& operation) {
           const absl::string_view key = OwnerOf(operation.key);
           if (IsInternalKey(key)) return false;
           if (const auto* change = operation.As<action::ChangeFields>())
             return !absl::c_all_of(change->map.fields, std::mem_fn(&FieldChange::IsDeletion));
           if (const auto* change = operation.As<action::ChangeCollection>()) return change->adds;
           return operation.Is<action::Put, action::Increment>() && !IsGroupElementKey(operation.key);
         });
}

// Whether the proposal deletes a key or an element. Such a proposal may run at the limit even if it also adds
// data: if queued jobs have filled the limit, a worker must still be able to move a job to another key.
bool RemovesLiveData(const Proposal& proposal, Table* table, uint64_t unix_ms) {
  return absl::c_any_of(proposal.operations, [&](const Operation& operation) {
    return operation.Is<action::Delete>() &&
           (IsElementKey(operation.key) || table->HasValue(operation.key, unix_ms).value_or(false));
  });
}

}  // namespace

void Proposer::Propose(Proposal proposal) {
  if (node_.IsDecided()) return Write(std::move(proposal));
  if (waiting_.size() < options_.waiting_proposals_max) {
    waiting_.push_back(std::move(proposal));
    return;
  }
  if (proposal.pipeline) proposal.pipeline->has_failed = true;
  group_.output.replies.push_back(
      {proposal.id,
       MakeRetryableError(absl::StatusCode::kUnavailable, reasons::kStarting,
                          "the node is starting, and too many writes are waiting", 500),
       proposal.is_undoable});
}

void Proposer::RunWaiting() {
  for (; node_.IsDecided() && !waiting_.empty(); waiting_.pop_front()) Write(std::move(waiting_.front()));
}

void Proposer::Write(Proposal&& proposal) {
  Proposal request;  // The fields that the reply needs.
  request.id = proposal.id;
  request.replicas = proposal.replicas;
  request.replicas_until_ms = proposal.replicas_until_ms;
  request.is_undoable = proposal.is_undoable;
  request.pipeline = proposal.pipeline;
  const absl::Status status = request.pipeline && request.pipeline->has_failed
                                  ? absl::AbortedError("an earlier write of the stream has failed")
                                  : held_replies_.Check(request, members_.count());
  absl::StatusOr<WriteResult> result = status.ok() ? WriteNow(std::move(proposal)) : status;
  if (request.pipeline && !result.ok()) request.pipeline->has_failed = true;
  const bool has_written = result.ok() && result->version.counter != 0;
  const bool waits = has_written && request.replicas > 1;
  if (waits) return held_replies_.Add(request, *std::move(result));
  if (result.ok()) result->replicas = has_written ? members_.CountHolders(result->version) : 0;
  group_.output.replies.push_back({request.id, std::move(result), request.is_undoable});
}

// A write that has no effect is usually treated like a read, and does not store its request id. In two cases,
// it must store the id with its outcome:
//
// - A retry in a pair. Suppose that an attempt to take a lock is delayed in the network, and that its retry
//   finds the lock taken. The delayed attempt must not succeed later, because the client has been told that
//   it does not have the lock. Only a pair can guarantee that, because its primary runs all attempts. In a
//   cluster, the delayed attempt may run on a node that does not have the id.
// - A write in a BulkWrite stream. Suppose that the stream removes an element that is not in a set, and then
//   adds that element. If the client sends both writes again, the addition only returns its stored result. So
//   the removal must not run again either, or it would now remove the element.
absl::StatusOr<WriteResult> Proposer::WriteNow(Proposal&& proposal) {
  RequestTag tag = RequestTable::TagOf(proposal);
  const absl::StatusOr<std::optional<RequestRecord>> earlier =
      data_.requests()->Find(tag, proposal.is_retry, group_.unix_ms);
  if (!earlier.ok()) return earlier.status();
  if (*earlier) return Replay(**earlier, proposal);
  const bool stores_any_outcome =
      !tag.id.empty() && (proposal.pipeline || (proposal.is_retry && options_.shape == Shape::kPair));
  if (!stores_any_outcome) return Execute(std::move(proposal), std::move(tag));

  const std::string key = proposal.operations.empty() ? "" : proposal.operations.front().key;
  const bool is_undoable = proposal.is_undoable;
  absl::StatusOr<WriteResult> result = Execute(std::move(proposal), tag);
  std::optional<RequestRecord> request = RequestTable::RecordWithoutEffect(std::move(tag), result);
  if (!request) return result;
  if (std::optional<absl::Status> refusal = parts_.DeletionRefusal()) return *std::move(refusal);
  Writer::Written written = writer_.WriteOutcome(*std::move(request), key, is_undoable);
  sender_.AddOutcome(*std::move(written.request), std::move(written.entries));
  return result;
}

// Returns the stored result of an earlier attempt. The result omits whatever this node cannot reproduce; see
// WriteResult. The request table stores no values, so a retried Expire that returns the key's value reads
// the key again. The client that sent the retry is allowed to see that value.
absl::StatusOr<WriteResult> Proposer::Replay(const RequestRecord& record, const Proposal& proposal) {
  absl::StatusOr<WriteResult> replayed = RequestTable::Replay(record, proposal.operations);
  if (!replayed.ok()) return replayed;
  WriteResult& result = *replayed;
  // After a network partition, a primary may have the first attempt only from an unfinished catch-up. The
  // complete result arrives at the end of that catch-up.
  if (node_.fence() != 0 && !data_.version_vector().Covers(result.version))
    return OutcomeUnknown("this node has only part of the first attempt");
  const Timestamp& event = record.version;
  // Only the nodes of a pair send each other whole records. In a cluster, a node derives the record of
  // another origin's write from the write's versions, and leaves both counts at 0.
  result.has_counts = node_.fence() != 0 || event.origin == node_.me() || result.version.counter == 0 ||
                      result.added != 0 || result.removed != 0;
  if (proposal.resolution_request) {
    result.has_more =
        proposal.resolution_request->is_prefix &&
        PlanResolution(proposal, ledger_, data_.table(), data_.version_vector(), group_.unix_ms).ok();
    return replayed;
  }
  if (absl::Status status = writer_.ReadSumsForReplay(proposal, &result); !status.ok()) return status;
  if (proposal.operations.empty() || !result.found) return replayed;
  if (absl::Status status = writer_.ReadForReplay(proposal.operations.front(), event, &result); !status.ok())
    return status;
  return replayed;
}

absl::StatusOr<WriteResult> Proposer::Execute(Proposal&& proposal, RequestTag tag) {
  if (proposal.ReadsKeys() || proposal.resolution_request || data_.IsUndoing()) {
    if (absl::Status status = CheckReady(parts_.readiness()); !status.ok()) return status;
    if (proposal.may_have_run_elsewhere && !proposal.MayRunTwice())
      return OutcomeUnknown(
          "the other node may have run an earlier attempt, and this pair allows a split brain");
  }
  if (proposal.transact) {
    if (absl::Status status = Transact(&proposal); !status.ok()) return status;
    if (proposal.operations.empty()) return WriteResult();
  }
  std::optional<absl::Status> refusal = parts_.WriteRefusal();
  if (refusal && MakesRoom(proposal, group_.unix_ms)) refusal = parts_.DeletionRefusal();
  if (refusal) return *refusal;
  if (evictor_.IsFull() && AddsLiveData(proposal) &&
      !RemovesLiveData(proposal, data_.table(), group_.unix_ms)) {
    if (absl::Status status = evictor_.CheckRoom(); !status.ok()) return status;
  }
  if (proposal.resolution_request) return ResolveConflicts(proposal, std::move(tag));
  return WriteUnchecked(std::move(proposal), std::move(tag));
}

absl::Status Proposer::Transact(Proposal* proposal) {
  const auto list_names = [&] { return writer_.ListNamesFor(proposal, LeastCounter()); };
  const Transaction::Writer writer{std::ref(list_names), members_.rank(), members_.count(),
                                   proposal->has_all_writes};
  Transaction transaction(parts_.store, data_.table(), group_.unix_ms, &writer);
  absl::StatusOr<std::vector<Operation>> operations = proposal->transact(&transaction);
  if (!operations.ok()) return operations.status();
  proposal->operations = *std::move(operations);
  return absl::OkStatus();
}

absl::StatusOr<WriteResult> Proposer::ResolveConflicts(const Proposal& request, RequestTag tag) {
  absl::StatusOr<PlannedResolution> plan =
      PlanResolution(request, ledger_, data_.table(), data_.version_vector(), group_.unix_ms);
  if (!plan.ok()) return plan.status();
  plan->proposal.is_undoable = request.is_undoable;
  plan->proposal.shows_version = true;
  absl::StatusOr<WriteResult> result = WriteUnchecked(std::move(plan->proposal), std::move(tag));
  if (!result.ok()) return result;
  result->resolved = plan->conflicts;
  result->has_more = plan->has_more;
  return result;
}

uint64_t Proposer::LeastCounter() const {
  return options_.clock == ClockKind::kHybrid ? members_.PlausibleUnixUs() : 0;
}

absl::StatusOr<WriteResult> Proposer::WriteUnchecked(Proposal&& proposal, RequestTag tag) {
  if (floors_.size() > 0 && !proposal.session.IsCoveredBy(data_.version_vector()))
    proposal.session = floors_.Expand(std::move(proposal.session));
  absl::StatusOr<Writer::Written> written = writer_.Write(
      std::move(proposal), std::move(tag), LeastCounter(),
      [this](const std::string& node_id) { return members_.IsKnown(node_id); },
      [this](const Timestamp& last) { return members_.MayFold(last); });
  if (!written.ok()) return written.status();
  for (KeyedVersion& header : written->revised_headers) sender_.Revise(std::move(header));
  if (written->entries.empty()) return std::move(written->result);
  if (node_.tracer()->IsOn())
    node_.tracer()->Wrote(written->result.version.counter, node_.previous_counter(), written->entries);
  if (written->request && node_.fence() != 0) sender_.AddRequest(*std::move(written->request));
  const bool completes_push = sender_.Add(std::move(written->entries));
  if (completes_push) writer_.EndEvent();
  return std::move(written->result);
}

absl::Status Proposer::WriteRecord(std::vector<Operation> operations) {
  Proposal proposal;
  proposal.operations = std::move(operations);
  return WriteUnchecked(std::move(proposal)).status();
}

}  // namespace lamppost::kv
