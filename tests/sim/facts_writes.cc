// The part of Facts that records the writes of a group, and what each version stands for.
#include <algorithm>

#include "absl/strings/numbers.h"
#include "absl/strings/str_split.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/store/conflict.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/testing/operations.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/core/value/map_value.h"
#include "tests/sim/facts.h"

namespace lamppost::sim {
namespace {

// Returns the version of a write that was applied, even if it is not on the requested number of nodes yet.
std::optional<Timestamp> DoneBy(const kv::Reply& reply) {
  if (reply.result.ok()) return reply.result->version;
  if (ErrorReason(reply.result.status()) != "REPLICAS_PENDING") return std::nullopt;
  const std::vector<std::string> parts = absl::StrSplit(ErrorMetadata(reply.result.status())["version"], '/');
  Timestamp version;
  LAMPPOST_CHECK(parts.size() == 3 && absl::SimpleAtoi(parts[0], &version.counter) &&
                     absl::SimpleAtoi(parts[2], &version.origin.incarnation),
                 "a pending write must have a version");
  version.origin.node_id = parts[1];
  return version;
}

std::optional<kv::Operation> OperationOn(const std::string& key, const kv::Proposal& proposal) {
  for (const kv::Operation& operation : proposal.operations) {
    if (operation.key == key) return operation;
  }
  return std::nullopt;
}

bool KeepsLoser(const kv::Proposal& proposal) {
  return proposal.resolution_request && proposal.resolution_request->keep == kv::Resolution::kLoserKept;
}

}  // namespace

model::Command CommandOf(const kv::Operation& operation) {
  using model::Verb;
  model::Command command = {operation.Is<kv::action::Expire>() ? Verb::kExpire : Verb::kDelete};
  if (const auto* put = operation.As<kv::action::Put>()) command = {.verb = Verb::kPut, .value = put->value};
  if (const auto* increment = operation.As<kv::action::Increment>())
    command = {.verb = Verb::kIncrement, .delta = increment->delta};
  if (const auto* change = operation.As<kv::action::ChangeFields>())
    command = {.verb = Verb::kChangeFields, .map = change->map};
  if (const std::optional<kv::ExpiryChange> expiry = operation.RequestedExpiry()) {
    command.if_no_expiry = expiry->if_no_expiry;
    if (expiry->to.ttl_ms() != 0) {
      command.ttl_ms = expiry->to.ttl_ms();
    } else {
      command.expires_unix_ms = expiry->to.UnixMs(0);
    }
  }
  using Kind = kv::WriteCondition::Kind;
  const kv::WriteCondition& condition = operation.condition;
  if (condition.kind != Kind::kNone) command.if_exists = condition.kind != Kind::kAbsent;
  if (condition.kind == Kind::kVersion) command.if_version = condition.version;
  return command;
}

void Facts::OnProposed(NodeIndex node, const kv::Proposal& proposal,
                       const kv::VersionVector& version_vector) {
  Proposed proposed{proposal, version_vector, {}};
  // The writer also knows what its client's session covers, but only for nodes that the coordinator knows.
  const kv::Replica& replica = this->node(node).replica();
  for (const auto& [origin, counter] : replica.floors().Expand(proposal.session)) {
    if (version_vector.At(origin) >= counter) continue;
    proposed.unapplied_session.Raise(origin, counter);
    const std::string& id = origin.node_id;
    const bool is_known = id == NodeId(node) || version_vector.NewestIncarnation(id) != 0 ||
                          std::any_of(replica.peers().begin(), replica.peers().end(),
                                      [&](const kv::Peer& peer) { return peer.node_id() == id; });
    proposed.exact &= is_known;
    if (!is_known) continue;
    proposed.version_vector.Raise(origin, counter);
  }
  for (const kv::Operation& operation : proposal.operations) {
    for (NodeIndex member = 0; member < size() && kv::IsSystemKey(operation.key); ++member) {
      if (operation.key != kv::MemberKey(NodeId(member))) continue;
      views_[member].was_removed |=
          kv::DecodeMemberRecord(kv::testing::ValuePutBy(operation)->bytes)->state ==
          kv::MemberState::kRemoved;
    }
  }
  views_[node].proposed[proposal.id] = std::move(proposed);
}

std::optional<Timestamp> Facts::LastCollected(NodeIndex node, const std::string& key) const {
  const auto of_key = collected_.find(key);
  if (of_key == collected_.end()) return std::nullopt;
  const kv::DataState& data = this->node(node).replica().data_state();
  for (auto it = of_key->second.rbegin(); it != of_key->second.rend(); ++it) {
    if (data.gc_watermark.Covers(*it) || data.version_vector.Covers(*it)) return *it;
  }
  return std::nullopt;
}

KeyState::Ptr Facts::StateOf(const std::optional<Timestamp>& version, const std::string& key) const {
  const Write::Change* const change = version ? FindChange(*version, key) : nullptr;
  return change == nullptr || change->state == nullptr ? KeyState::Initial() : change->state;
}

KeyState::Ptr Facts::StateAt(NodeIndex node, const std::string& key) const {
  const auto held = views_[node].current.find(key);
  return StateOf(held == views_[node].current.end() ? LastCollected(node, key) : held->second, key);
}

KeyState::Ptr Facts::StateBefore(NodeIndex node, const Merge& merge) const {
  if (!merge.held) return StateOf(merge.collected, merge.key);
  const auto merged = views_[node].merged.find(merge.key);
  return merged == views_[node].merged.end() ? StateOf(merge.held, merge.key) : merged->second;
}

bool Facts::HasOrphan(const std::string& key, const KeyState& state) const {
  const auto tombstones = collected_.find(key);
  if (tombstones == collected_.end()) return false;
  const Write* const base = state.base() == nullptr ? nullptr : Find(state.base()->timestamp);
  for (const Write* write : changes_.at(key)) {
    if (write->internal || (!DiskLost(write->coordinator) && WasAlwaysMember(write->coordinator))) continue;
    if (base != nullptr && base->version_vector.Covers(write->timestamp)) continue;
    const KeyState& written = *write->Find(key)->state;
    const bool amends_a_put = !write->Find(key)->edit->IsBase() && written.generation() == 0 &&
                              written.base() != nullptr && written.base()->value;
    for (const Timestamp& tombstone : tombstones->second) {
      const KeyState::Ptr deleted = StateOf(tombstone, key);
      if (write->version_vector.Covers(tombstone) || deleted->IsBelow(written)) continue;
      // The other nodes know that they once had this Put, so they can tell that it has been deleted.
      if (amends_a_put && written.IsBelow(*deleted)) continue;
      return true;
    }
  }
  return false;
}

void Facts::OnMerge(NodeIndex node, const std::string& key, const std::optional<Timestamp>& held,
                    const kv::Version& version) {
  const bool is_written = version.arrival.way == kv::Arrival::Way::kWritten;
  if (!is_written && kv::IsSystemKey(key)) return;
  Merge merge{key, held, std::nullopt, version.timestamp, std::nullopt, {}};
  if (!held) {
    merge.collected = LastCollected(node, key);
    // The present group may have collected the tombstone.
    const Write::Change* const committed = HeldChange(node, key);
    if (committed != nullptr && !committed->value)
      merge.collected = std::max(merge.collected.value_or(Timestamp()), HeldBy(node).at(key));
  }
  if (is_written) {
    if (held && version.IsTombstone()) merge.collected = LastCollected(node, key);
    merge.written = version;
    merge.version_vector = this->node(node).replica().version_vector();
  }
  views_[node].merges.push_back(std::move(merge));
}

Write* Facts::Add(NodeIndex node, const Timestamp& timestamp) {
  auto write = std::make_unique<Write>();
  write->timestamp = timestamp;
  write->number = next_number_++;
  write->coordinator = node;
  write->unix_ms = this->node(node).group_unix_ms();
  views_[node].uncommitted.push_back(write.get());
  // Two writes have the same timestamp if the first one has never left its node, and was lost in a crash or
  // with a disk (docs/testing.md). Find returns the later one.
  Writes& writes = writes_[timestamp.origin];
  const auto at = std::partition_point(
      writes.begin(), writes.end(),
      [&](const std::unique_ptr<Write>& other) { return other->timestamp.counter < timestamp.counter; });
  return writes.insert(at, std::move(write))->get();
}

// A merge also knows what the merged versions knew, so its knowledge is not exact.
Write* Facts::AddInternal(NodeIndex node, const Timestamp& timestamp) {
  ++internal_writes_;
  Write* const write = Add(node, timestamp);
  write->exact = false;
  write->internal = true;
  return write;
}

Write* Facts::AddClientWrite(NodeIndex node, const Proposed& proposed, const Timestamp& timestamp) {
  views_[node].issued.push_back(timestamp);
  Write* const write = Add(node, timestamp);
  write->version_vector = proposed.version_vector;
  write->unapplied_session = proposed.unapplied_session;
  write->request_id = proposed.proposal.request_id;
  write->may_renew = proposed.proposal.transact != nullptr;
  // A resolution also knows the versions of the conflict, which only the replica has.
  write->exact = proposed.exact && !proposed.waits && !proposed.proposal.resolution_request;
  return write;
}

kv::Operation Facts::RestorationOf(NodeIndex node, const Merge& merge,
                                   const std::vector<Merge>& group) const {
  const Write::Change* const held = merge.held ? FindChange(*merge.held, merge.key) : nullptr;
  const KeyState::Ptr state = StateBefore(node, merge);
  const bool has_value =
      held != nullptr && held->value && state->Value() && !state->IsExpired(this->node(node).group_unix_ms());
  kv::Operation operation(merge.key, kv::action::Delete());
  kv::MapChange map;
  for (const Merge& entry : group) {
    if (entry.timestamp != merge.timestamp || !kv::IsConflictKey(entry.key)) continue;
    const kv::Conflict conflict = kv::DecodeConflict(entry.written->value->bytes).value();
    if (conflict.resolution != kv::Resolution::kLoserKept) continue;
    const auto expiry = kv::Expiry::At(conflict.field && has_value ? 0 : conflict.loser.expires_unix_ms);
    if (conflict.field) {
      map.fields.push_back({*conflict.field, conflict.loser.value});
      operation.action = kv::action::ChangeFields{map, kv::ChangeIfGiven(expiry)};
    } else {
      operation.action = kv::PutOrDelete(conflict.loser.value, expiry);
    }
  }
  return operation;
}

// operation: unset if no client has requested the change.
void Facts::AddChange(const Merge& merge, std::optional<kv::Operation> operation, Write* write) {
  // On the Redis port, an expiry that has passed deletes the key.
  if (write->may_renew && model::Reading{{}, CommandOf(*operation).expires_unix_ms}.IsExpired(write->unix_ms))
    operation->action = kv::action::Delete();
  Write::Change change;
  change.key = merge.key;
  change.value = merge.written->value;
  change.replaced = merge.held;
  change.causal_context = merge.written->causal_context;
  change.expires_unix_ms = merge.written->expires_unix_ms;
  change.operation = operation;
  if (operation && operation->Is<kv::action::Put, kv::action::Delete>())
    change.value = kv::testing::ValuePutBy(*operation);
  if (!kv::IsSystemKey(merge.key)) {
    KeyState::Ptr state = StateBefore(write->coordinator, merge);
    const Write::Change* const held = merge.held ? FindChange(*merge.held, merge.key) : nullptr;
    if (operation) {
      const bool finds_no_value = held == nullptr || !held->value;
      model::Command command = CommandOf(*operation);
      command.may_renew = write->may_renew;
      state = state->After(command, {write->timestamp, write->unix_ms, finds_no_value}, &edits_);
      change.edit = &edits_.back();
    } else if (!change.value && (state->Value() || state->HasChangedFields())) {
      // A full Sync may have shown that the key was deleted.
      state = KeyState::Join(state->Removed(), StateOf(merge.collected, merge.key));
    }
    change.state = state;
    views_[write->coordinator].merged[merge.key] = std::move(state);
  }
  changes_[merge.key].push_back(write);
  write->changes.push_back(std::move(change));
}

void Facts::AddReceived(NodeIndex node, const Merge& merge) {
  const KeyState::Ptr held = StateBefore(node, merge);
  const KeyState::Ptr received = StateOf(merge.timestamp, merge.key);
  views_[node].merged[merge.key] = KeyState::Receive(held, received, this->node(node).group_unix_ms());
}

void Facts::OnAttempted(NodeIndex node, const kv::Output& output, uint64_t) {
  View& view = views_[node];
  view.issued.clear();
  view.merged.clear();
  internal_writes_ = 0;
  // A replay follows its original, so the first proposal with a version has written it.
  std::map<Timestamp, kv::ProposalId> proposals;
  const auto note = [&](const Timestamp& version, kv::ProposalId id) {
    kv::ProposalId& first = proposals.try_emplace(version, id).first->second;
    first = std::min(first, id);
  };
  for (const kv::Reply& reply : output.replies) {
    if (const std::optional<Timestamp> version = DoneBy(reply)) note(*version, reply.id);
  }
  for (const auto& held : this->node(node).replica().held_replies()) note(held.result.version, held.id);

  Write* write = nullptr;
  const std::vector<Merge> merges = std::exchange(view.merges, {});
  for (const Merge& merge : merges) {
    if (!merge.written) {
      AddReceived(node, merge);
      continue;
    }
    const auto id = proposals.find(merge.timestamp);
    const Proposed* const proposed = id == proposals.end() ? nullptr : &view.proposed.at(id->second);
    if (write == nullptr || write->timestamp != merge.timestamp) {
      write = proposed == nullptr ? AddInternal(node, merge.timestamp)
                                  : AddClientWrite(node, *proposed, merge.timestamp);
      write->version_vector.RaiseAll(merge.version_vector);
    }
    std::optional<kv::Operation> operation;
    if (proposed != nullptr) operation = OperationOn(merge.key, proposed->proposal);
    if (operation && KeepsLoser(proposed->proposal)) operation = RestorationOf(node, merge, merges);
    AddChange(merge, std::move(operation), write);
  }
  for (auto& [id, proposed] : view.proposed) proposed.waits = true;
}

}  // namespace lamppost::sim
