#include "tests/sim/checks/linearizable.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "services/kv/core/store/transaction.h"
#include "services/kv/core/value/limits.h"
#include "tests/sim/transactions.h"

namespace lamppost::sim {
namespace {

// One choice for each execution so far.
struct Possibility {
  std::map<std::string, const model::Reading*> keys;  // An expired value stays, because clocks differ.
  std::set<uint64_t> ended;                           // The tenures whose further writes are lost.

  model::Reading At(const std::string& key, uint64_t unix_ms) const {
    const auto it = keys.find(key);
    return it == keys.end() ? model::Reading() : it->second->At(unix_ms);
  }
  friend auto operator<=>(const Possibility&, const Possibility&) = default;
};

// Reads at the time 0, when nothing has expired.
void ReadContents(const kv::StoreReader& store, std::map<std::string, model::Reading>* contents) {
  kv::Transaction transaction(&store, nullptr, /*now_unix_ms=*/0);
  for (auto& [key, reading] : *contents) reading = ReadWhole(key, &transaction);
}

}  // namespace

// A tenure begins with a read of all keys, which counts once the tenure has given any reply. That decides
// which writes have survived, also for keys that no client reads again.
RepliesAreLinearizable::Execution RepliesAreLinearizable::Begin(NodeIndex node, uint64_t unix_ms) {
  const Node& host = facts().node(node);
  const Execution execution = {node, host.tenure(), facts().now_us(), unix_ms, {}};
  if (first_of_tenure_.contains(execution.tenure)) return execution;
  Execution all = execution;
  for (const auto& [key, writes] : facts().changes()) {
    if (kv::IsClientKey(key)) all.found[key];
  }
  ReadContents(host.disk().undamaged(), &all.found);
  first_of_tenure_[execution.tenure] = Append(std::move(all));
  return execution;
}

// The Syncs for an in-sync replica can leave before their commit, so that node may already act on the writes.
size_t RepliesAreLinearizable::Append(Execution execution) {
  std::optional<Pending>& other = pending_[1 - execution.node];
  if (other && facts().node(1 - execution.node).state().epoch.in_sync.size() == 2) Place(&*other);
  executions_.push_back(std::move(execution));
  return executions_.size() - 1;
}

void RepliesAreLinearizable::Place(Pending* pending) {
  if (pending->position) return;
  pending->position = executions_.size();
  executions_.push_back(pending->execution);
  for (const Write* write : pending->writes) of_write_[write] = *pending->position;
}

void RepliesAreLinearizable::OnRead(NodeIndex node, const Request& request, const Reply& reply) {
  if (!facts().KeepsPromises() || !reply.status.ok()) return;
  Execution read = Begin(node, reply.unix_ms);
  read.found = reply.contents;
  of_read_[{request.client, request.attempt}] = Append(std::move(read));
}

void RepliesAreLinearizable::OnAttempted(NodeIndex node, const kv::Output&, uint64_t) {
  const Node& host = facts().node(node);
  if (!facts().KeepsPromises() || !host.Executes()) return;
  Pending pending;
  Contents found;
  for (const Write* write : facts().UncommittedAt(node)) {
    for (const Write::Change& change : write->changes) {
      if (kv::IsClientKey(change.key) && (!write->internal || change.is_removal)) found[change.key];
    }
    if (!write->internal) pending.writes.push_back(write);
  }
  if (found.empty()) return;
  pending.execution = Begin(node, host.group_unix_ms());
  ReadContents(host.disk().undamaged(), &found);
  pending.execution.found = std::move(found);
  pending_[node] = std::move(pending);
}

void RepliesAreLinearizable::Complete(NodeIndex node, const kv::StoreReader& after) {
  Pending pending = *std::exchange(pending_[node], std::nullopt);
  Place(&pending);
  Execution& execution = executions_[*pending.position];
  // If the same group has begun to undo the writes, no other node has them.
  if (!facts().UndoneBy(node).empty()) return;
  execution.left = execution.found;
  ReadContents(after, &execution.left);
}

// A write without an effect has read its key.
void RepliesAreLinearizable::OnCommitted(NodeIndex node, const kv::Output&) {
  const Node& host = facts().node(node);
  if (!facts().KeepsPromises()) return;
  if (pending_[node]) Complete(node, host.disk().undamaged());
  for (const Facts::Declined& declined : facts().declined()) {
    const std::vector<kv::Operation>& operations = declined.proposal.operations;
    if (operations.empty() || !host.Executes()) continue;
    Execution read = Begin(node, host.group_unix_ms());
    read.found[operations.front().key];
    ReadContents(host.disk().undamaged(), &read.found);
    of_declined_[{node, declined.proposal.id}] = Append(std::move(read));
  }
}

void RepliesAreLinearizable::OnAbandoned(NodeIndex node, const kv::Output& output) {
  if (!facts().KeepsPromises() || !pending_[node]) return;
  const std::unique_ptr<Disk> copy = facts().node(node).disk().Copy();
  copy->Commit(output.batch, kv::Durability::kSync).IgnoreError();
  Complete(node, *copy);
}

void RepliesAreLinearizable::OnReply(NodeIndex node, const Request& request, const Reply& reply) {
  if (!facts().KeepsPromises()) return;
  const auto mark = [this](auto* positions, const auto& id) {
    const auto position = positions->extract(id);
    if (position.empty()) return;
    Execution& execution = executions_[position.mapped()];
    execution.has_reply = executions_[first_of_tenure_.at(execution.tenure)].has_reply = true;
  };
  mark(&of_read_, std::pair(request.client, request.attempt));
  mark(&of_write_, facts().Find(reply.written.version));
  if (request.IsWrite()) mark(&of_declined_, std::pair(node, request.proposal.id));
}

void RepliesAreLinearizable::OnEnd() {
  if (!facts().KeepsPromises()) return;
  first_of_tenure_.clear();
  Begin(0, facts().node(0).WallMs());
  executions_.back().has_reply = true;
  CheckHistory();
}

void RepliesAreLinearizable::OnNotSettled(const std::string&) {
  if (facts().KeepsPromises()) CheckHistory();
}

void RepliesAreLinearizable::CheckHistory() {
  std::map<uint64_t, const Execution*> last_of_tenure;
  for (const Execution& execution : executions_) last_of_tenure[execution.tenure] = &execution;
  std::vector<Possibility> possibilities(1);
  for (const Execution& execution : executions_) {
    const bool writes = !execution.left.empty();
    std::vector<Possibility> next;
    std::string contradiction = "it follows a write that is lost";
    for (Possibility& possibility : possibilities) {
      if (!execution.has_reply) {
        next.push_back(possibility);
        if (!writes) continue;
        next.back().ended.insert(execution.tenure);
      }
      if (writes && possibility.ended.contains(execution.tenure)) continue;
      const auto other = std::ranges::find_if(execution.found, [&](const auto& found) {
        return possibility.At(found.first, execution.unix_ms) != found.second.At(execution.unix_ms);
      });
      if (other != execution.found.end()) {
        contradiction =
            absl::StrCat("it has found ", other->first, " as ", ToString(other->second.At(execution.unix_ms)),
                         " instead of ", ToString(possibility.At(other->first, execution.unix_ms)));
        continue;
      }
      for (const auto& [key, reading] : execution.left) possibility.keys[key] = &reading;
      next.push_back(std::move(possibility));
    }
    Compared(execution.has_reply ? 1 : 0);
    if (next.empty()) {
      return Violated(absl::StrCat("no order explains what ", NodeId(execution.node), " has run at ",
                                   execution.at_us / 1000, " ms: ", contradiction));
    }
    for (Possibility& possibility : next) {
      if (last_of_tenure[execution.tenure] == &execution) possibility.ended.erase(execution.tenure);
      // The choices that no later execution can tell apart become one.
      for (const auto& [key, reading] : execution.found) {
        if (execution.has_reply && !writes && reading.At(execution.unix_ms).value)
          possibility.keys[key] = &reading;
      }
    }
    std::sort(next.begin(), next.end());
    next.erase(std::unique(next.begin(), next.end()), next.end());
    possibilities = std::move(next);
  }
}

}  // namespace lamppost::sim
