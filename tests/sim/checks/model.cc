#include "tests/sim/checks/model.h"

#include "absl/strings/str_cat.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::sim {
namespace {

// Returns the result of a read at a node that holds this version, which may be null.
model::Reading ReadAt(const Write::Change* held, uint64_t unix_ms) {
  return held == nullptr ? model::Reading() : held->ReadAt(unix_ms);
}

}  // namespace

// The members do not wait for the clock of a node that is not a member.
uint64_t ValuesFollowTheModel::ExpiredUntilMs(NodeIndex node) const {
  return facts().WasAlwaysMember(node) ? facts().node(node).HighestWallMs() : facts().HighestWallMs();
}

void ValuesFollowTheModel::CheckKey(NodeIndex node, const std::string& key, const KeyState& expected) {
  Compared();
  const Write::Change* const held = facts().HeldChange(node, key);
  const std::optional<kv::Value>& value = expected.Value();
  if (held != nullptr && held->Content()) {
    if (held->value == value && held->expires_unix_ms == expected.ExpiresUnixMs()) return;
  } else if (!value || expected.IsExpired(ExpiredUntilMs(node))) {
    return;
  }
  if (facts().IsRotten(key) || facts().HasOrphan(key, expected)) return;
  Violated(absl::StrCat(
      "node ", NodeId(node), " has ",
      held == nullptr ? "no version" : model::ToString({held->value, held->expires_unix_ms}), " for ", key,
      " at ", facts().node(node).WallMs(), ", but should have ", ToString(expected)));
}

void ValuesFollowTheModel::CheckWrite(NodeIndex node, const Write& write) {
  if (write.internal || !write.committed || write.gone) return;
  for (const Write::Change& change : write.changes) {
    if (change.state == nullptr) continue;
    const KeyState::Ptr held = facts().StateAt(node, change.key);
    const KeyState::Ptr expected = KeyState::Join(held, change.state);
    if (expected != held) CheckKey(node, change.key, *expected);
  }
}

void ValuesFollowTheModel::OnCommitted(NodeIndex node, const kv::Output&) {
  for (const auto& [key, expected] : facts().MergedBy(node)) {
    // A full Sync may have removed the version again.
    const bool is_held = facts().HeldBy(node).contains(key);
    CheckKey(node, key, is_held ? *expected : *KeyState::Join(expected, facts().StateAt(node, key)));
  }
  const kv::VersionVector& version_vector = facts().node(node).replica().version_vector();
  if (version_vector == checked_[node]) return;
  facts().ForEachWrite(checked_[node], version_vector, [&](const Write& write) { CheckWrite(node, write); });
  checked_[node] = version_vector;
}

// Includes writes that no version vector covers.
void ValuesFollowTheModel::OnEnd() {
  for (const auto& [origin, writes] : facts().writes()) {
    for (const std::unique_ptr<Write>& write : writes) CheckWrite(0, *write);
  }
  for (NodeIndex node = 0; node < facts().size(); ++node) {
    for (const auto& [key, changes] : facts().changes()) {
      if (!kv::IsSystemKey(key)) CheckKey(node, key, *facts().StateAt(node, key));
    }
  }
}

void ExpiredValuesAreAbsent::OnReply(NodeIndex node, const Request&, const Reply& reply) {
  const uint64_t now_ms = facts().node(node).WallMs();
  for (const history::Item& item : reply.items) {
    const Write::Change* const change = facts().FindChange(item.version, item.key);
    if (change == nullptr || change->expires_unix_ms == 0) continue;
    Compared();
    if (change->expires_unix_ms > now_ms) continue;
    Violated(absl::StrCat("node ", NodeId(node), " returns ", ToString(item.version), " of ", item.key, " ",
                          now_ms - change->expires_unix_ms, " ms after its expiry"));
  }
}

void ConditionsHold::CheckApplied(const Write& write, const Write::Change& change) {
  const kv::Operation& operation = *change.operation;
  if (operation.condition.kind == kv::WriteCondition::Kind::kNone &&
      !operation.Is<kv::action::Expire, kv::action::ChangeFields>())
    return;
  Compared();
  const Write::Change* const before =
      change.replaced ? facts().FindChange(*change.replaced, change.key) : nullptr;
  const model::Command command = CommandOf(operation);
  const model::Reading visible = ReadAt(before, write.unix_ms);
  if (MeetsConditions(command, visible, change.replaced.value_or(Timestamp())) && HasEffect(command, visible))
    return;
  Violated(
      absl::StrCat(ToString(write.timestamp), " changes ", change.key, ", although its condition fails"));
}

void ConditionsHold::CheckDeclined(NodeIndex node, const Facts::Declined& declined) {
  bool are_met = true;
  bool has_effect = false;
  for (const kv::Operation& operation : declined.proposal.operations) {
    // The group has changed the key, before or after the proposal.
    if (facts().MergedBy(node).count(operation.key) > 0) return;
    const Write::Change* const held = facts().HeldChange(node, operation.key);
    const model::Command command = CommandOf(operation);
    const model::Reading visible = ReadAt(held, facts().node(node).group_unix_ms());
    const Timestamp version = held == nullptr ? Timestamp() : facts().HeldBy(node).at(operation.key);
    are_met &= MeetsConditions(command, visible, version);
    has_effect |= HasEffect(command, visible);
  }
  Compared();
  if (declined.has_failed ? !are_met : are_met && !has_effect) return;
  Violated(absl::StrCat("node ", NodeId(node), declined.has_failed ? " rejects" : " ignores", " a write of ",
                        declined.proposal.operations.front().key, " without a reason"));
}

void ConditionsHold::OnCommitted(NodeIndex node, const kv::Output&) {
  for (const Timestamp& version : facts().IssuedBy(node)) {
    const Write& write = *facts().Find(version);
    for (const Write::Change& change : write.changes) {
      if (change.operation) CheckApplied(write, change);
    }
  }
  for (const Facts::Declined& declined : facts().declined()) CheckDeclined(node, declined);
}

}  // namespace lamppost::sim
