#include "tests/sim/checks/counters.h"

#include <algorithm>
#include <map>
#include <set>

#include "absl/strings/str_cat.h"
#include "services/kv/core/counter.h"
#include "services/kv/core/testing/store_audit.h"

namespace lamppost::sim {
namespace {

bool IsInAPart(const kv::CounterState& state, const Timestamp& increment) {
  const auto part = state.parts.find(increment.origin);
  return part != state.parts.end() && part->second.first <= increment.counter &&
         increment.counter <= part->second.last;
}

// A folded sum does not name its increments.
bool MayContain(const kv::CounterState& state, const Timestamp& increment) {
  return IsInAPart(state, increment) ||
         (state.folded.count(increment.origin.node_id) > 0 && increment < state.folded_at);
}

}  // namespace

void IncrementsAddUp::OnEnd() {
  std::map<std::string, Writes> by_key;
  for (const auto& [origin, of_origin] : facts().writes()) {
    for (const std::unique_ptr<Write>& write : of_origin) {
      for (const Write::Change& change : write->changes) {
        if (write->internal || !IsCounterKey(change.key) || facts().IsRotten(change.key)) continue;
        Writes& writes = by_key[change.key];
        (change.delta ? writes.increments : writes.bases).push_back(write.get());
        writes.has_expiry |= change.has_ttl;
      }
    }
  }
  for (const auto& [key, writes] : by_key) {
    CheckRetries(writes);
    if (writes.has_expiry) continue;
    writes.bases.empty() ? CheckSum(key, writes) : CheckReplaced(key, writes);
  }
}

// A node that has lost data has also lost request ids.
void IncrementsAddUp::CheckRetries(const Writes& writes) {
  std::set<std::string> request_ids;
  for (const Write* write : writes.increments) {
    const auto is_coordinator = [&](const history::DiskLoss& loss) {
      return loss.node == NodeId(write->coordinator);
    };
    if (write->request_id.empty() || !write->committed ||
        std::any_of(facts().losses().begin(), facts().losses().end(), is_coordinator))
      continue;
    Compared();
    if (!request_ids.insert(write->request_id).second)
      Violated(absl::StrCat("request ", write->request_id, " counts twice"));
  }
}

void IncrementsAddUp::CheckSum(const std::string& key, const Writes& writes) {
  int64_t least = 0;
  int64_t greatest = 0;
  for (const Write* write : writes.increments) {
    const int64_t delta = *write->Find(key)->delta;
    const bool must_count = write->committed && !write->gone;
    if (must_count || delta < 0) least += delta;
    if (must_count || delta > 0) greatest += delta;
  }
  for (NodeIndex node = 0; node < facts().size(); ++node) {
    Compared();
    const auto contents = kv::testing::Dump(facts().node(node).disk(), kv::testing::Tombstones::kLeftOut);
    const std::optional<int64_t> sum = contents.count(key) > 0 ? kv::IntegerOf(*contents.at(key).value) : 0;
    if (sum && least <= *sum && *sum <= greatest) continue;
    Violated(absl::StrCat(key, " is ", sum.value_or(0), " at node ", NodeId(node),
                          ", but its increments add up to ", least,
                          least == greatest ? "" : absl::StrCat(" to ", greatest)));
  }
}

void IncrementsAddUp::CheckReplaced(const std::string& key, const Writes& writes) {
  const auto contents = kv::testing::Dump(facts().node(0).disk(), kv::testing::Tombstones::kLeftOut);
  const kv::CounterState last =
      contents.count(key) > 0 ? kv::CounterStateOf(contents.at(key)) : kv::CounterState();
  // Includes entries that have expired, or were lost with a disk.
  std::vector<kv::CounterState> losers;
  for (const auto& [origin, of_origin] : facts().writes()) {
    for (const std::unique_ptr<Write>& write : of_origin) {
      for (const Write::Change& change : write->changes) {
        if (!kv::IsConflictKey(change.key) || !change.value) continue;
        const absl::StatusOr<kv::Conflict> conflict = kv::DecodeConflict(change.value->bytes);
        if (conflict.ok() && conflict->key == key) losers.push_back(kv::CounterStateOf(conflict->loser));
      }
    }
  }
  for (const Write* write : writes.increments) {
    if (!write->committed || write->gone) continue;
    Compared();
    const Timestamp& increment = write->timestamp;
    const kv::CausalContext& known = write->Find(key)->causal_context;
    if (IsInAPart(last, increment) && last.base.counter != 0 && !known.lags().empty() &&
        !known.Includes(increment.counter, last.base)) {
      Violated(absl::StrCat("the increment ", ToString(increment), " of ", key, " counts from ",
                            ToString(last.base), ", which it did not know"));
    }
    bool may_be_replaced = false;
    for (const Write* base : writes.bases) {
      const kv::CausalContext& context = base->Find(key)->causal_context;
      const bool knew =
          base->version_vector.Covers(increment) || context.Includes(base->timestamp.counter, increment);
      may_be_replaced |=
          knew || (context.lags().empty() && increment < base->timestamp);  // It was never stored.
      // An old disk can bring a deleted counter back.
      if (!knew || !base->committed || facts().AnyDiskLost() || !IsInAPart(last, increment)) continue;
      Violated(absl::StrCat("the increment ", ToString(increment), " of ", key, " still counts, although ",
                            ToString(base->timestamp), " has replaced it"));
    }
    const auto has_it = [&](const kv::CounterState& state) { return MayContain(state, increment); };
    if (may_be_replaced || has_it(last) || std::any_of(losers.begin(), losers.end(), has_it) ||
        facts().node(0).replica().ledger().dropped() > 0)
      continue;
    Violated(absl::StrCat("the increment ", ToString(increment), " of ", key,
                          " does not count, no writer has replaced it knowingly, and the ledger lacks it"));
  }
}

}  // namespace lamppost::sim
