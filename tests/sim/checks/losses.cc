#include "tests/sim/checks/losses.h"

#include <utility>

#include "services/kv/core/store/conflict.h"

namespace lamppost::sim {

void NothingVanishes::OnStarted(NodeIndex node) {
  recorder_.OnStarted(node, facts().node(node).disk().undamaged());
}

void NothingVanishes::NoteDiskLosses() {
  for (; noted_losses_ < facts().losses().size(); ++noted_losses_)
    oracle_.NoteDiskLoss(facts().losses()[noted_losses_].kept);
}

void NothingVanishes::OnMerge(NodeIndex node, const std::string& key, const std::optional<Timestamp>& held,
                              const kv::Version& version) {
  const kv::Replica& replica = facts().node(node).replica();
  recorder_.OnMerge(node, key, held, version, replica.version_vector());
  if (version.replaces_expired && version.arrival.way == kv::Arrival::Way::kWritten && replica.ExpiresEarly())
    oracle_.NoteEarlyExpiry(key, kv::RaisedBy(version, {}), version.arrival.unix_ms);
}

void NothingVanishes::OnAttempted(NodeIndex node, const kv::Output& output, uint64_t) {
  for (const Timestamp& timestamp : facts().IssuedBy(node)) {
    const Write& write = *facts().Find(timestamp);
    oracle::Recorder::Request request = {timestamp, write.operations, write.unix_ms, write.unapplied_session};
    if (kv::IsConflictKey(write.changes.back().key))
      request.operations = recorder_.OperationsOfResolution(node, timestamp);
    ids_[&write] = recorder_.AddRequest(node, request);
  }
  const Node& host = facts().node(node);
  recorder_.OnGroup(node, output.batch, host.group_unix_ms(), host.replica().version_vector());
}

// The reply may leave now, even if it never reaches the client.
void NothingVanishes::OnReleased(NodeIndex) {
  for (const Write* write : facts().released_writes()) {
    if (write->internal) continue;
    for (const oracle::WriteId id : ids_.at(write)) oracle_.Acknowledge(id);
  }
}

void NothingVanishes::OnEnd() {
  for (const auto& [key, version] : facts().rotten_versions())
    oracle_.NoteDamage(key, kv::RaisedBy(version, {}));
  const oracle::Verdict verdict = recorder_.Judge(facts().node(0).disk().undamaged(), facts().plan().without);
  for (const auto& [fate, count] : verdict.fates) Compared(count);
  findings_->Judged(verdict);
  for (const std::string& loss : verdict.losses) Violated(loss);
}

}  // namespace lamppost::sim
