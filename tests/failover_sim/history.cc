#include "tests/failover_sim/history.h"

#include <algorithm>
#include <set>
#include <utility>

namespace lamppost::kv::failover_sim {
namespace {

// One choice for each call so far.
struct Possibility {
  Model model;
  std::set<uint64_t> ended = {};  // The tenures whose further writes are lost.

  friend auto operator<=>(const Possibility&, const Possibility&) = default;
};

}  // namespace

void History::Add(Execution execution, const Run& run) {
  if (execution.write.counter != 0) writers_.emplace(execution.write, execution.call);
  if (run.KeepsPromises()) executions_.push_back(std::move(execution));
}

bool History::HasWriteIn(const VersionVector& writes, const VersionVector& kept) const {
  return std::ranges::any_of(writers_, [&](const auto& writer) {
    return writes.Covers(writer.first) && !kept.Covers(writer.first);
  });
}

bool History::IsUnacknowledged(const Timestamp& write) const {
  const auto [first, end] = writers_.equal_range(write);
  return first != end && std::all_of(first, end, [](const auto& writer) { return !writer.second->reply; });
}

bool History::Reaps(const Timestamp& write) const {
  const auto writer = writers_.find(write);
  return writer != writers_.end() && !writer->second->request &&
         writer->second->commands.front().kind == Command::Kind::kReap;
}

bool History::Renames(const Timestamp& write, const std::string& key) const {
  const auto renames = [&](const Command& each) {
    return each.kind == Command::Kind::kRename && each.key == key;
  };
  const auto [first, end] = writers_.equal_range(write);
  return std::any_of(
      first, end, [&](const auto& writer) { return std::ranges::any_of(writer.second->commands, renames); });
}

CallPtr History::FindMissing(const VersionVector& writes) const {
  for (const auto& [write, call] : writers_) {
    if (call->reply && !writes.Covers(write)) return call;
  }
  return nullptr;
}

void History::Check(Run* run) const {
  for (const Execution& execution : executions_) {
    if (execution.call->reply) run->Count("check linearizable");
    if (execution.call->is_stale) run->Count("check stale");
  }
  const std::string contradiction = FindContradiction(StaleCalls::kHaveNoEffect);
  if (contradiction.empty()) return;
  run->Fail(FindContradiction(StaleCalls::kMayHaveEffect).empty() ? "stale" : "linearizable", contradiction);
}

std::string History::FindContradiction(StaleCalls stale_calls) const {
  std::map<uint64_t, const Execution*> last_of_tenure;
  for (const Execution& execution : executions_) last_of_tenure[execution.tenure] = &execution;
  std::vector<Possibility> possibilities(1);
  for (const Execution& execution : executions_) {
    const Call& call = *execution.call;
    const bool writes = execution.write.counter != 0;
    // Suppose that A serves alone and loses its disk, which ends the promises. B then acknowledges a write
    // from before A's claim, which A never had.
    const bool has_reply = call.reply && !call.is_reply_late;
    const bool is_barred = call.is_stale && stale_calls == StaleCalls::kHaveNoEffect;
    std::vector<Possibility> next;
    std::string expected = "none";
    for (Possibility& possibility : possibilities) {
      if (!has_reply) {
        next.push_back(possibility);
        if (!writes) continue;
        next.back().ended.insert(execution.tenure);
      }
      if (writes && (is_barred || possibility.ended.contains(execution.tenure))) continue;
      expected = possibility.model.Execute(call, execution.unix_ms);
      if (!has_reply || expected == *call.reply) next.push_back(std::move(possibility));
    }
    if (next.empty())
      return absl::StrCat(ToText(call), " got the reply ", *call.reply, " instead of ", expected);
    if (last_of_tenure[execution.tenure] == &execution) {
      for (Possibility& possibility : next) possibility.ended.erase(execution.tenure);
    }
    std::sort(next.begin(), next.end());
    next.erase(std::unique(next.begin(), next.end()), next.end());
    possibilities = std::move(next);
  }
  return "";
}

}  // namespace lamppost::kv::failover_sim
