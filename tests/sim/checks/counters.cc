#include "tests/sim/checks/counters.h"

#include <algorithm>
#include <set>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"

namespace lamppost::sim {

void IncrementsAddUp::OnEnd() {
  for (const auto& [key, writes] : facts().changes()) {
    std::vector<const Write*> increments;
    for (const Write* write : writes) {
      const Edit* const edit = write->Find(key)->edit;
      if (edit != nullptr && edit->verb == model::Verb::kIncrement) increments.push_back(write);
    }
    if (increments.empty()) continue;
    CheckRetries(increments);
    if (!facts().IsRotten(key)) CheckSum(key, increments);
  }
}

// A node that has lost data has also lost request ids.
void IncrementsAddUp::CheckRetries(const std::vector<const Write*>& increments) {
  std::set<std::string> request_ids;
  for (const Write* write : increments) {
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

void IncrementsAddUp::CheckSum(const std::string& key, const std::vector<const Write*>& increments) {
  const KeyState::Ptr last = facts().StateAt(0, key);
  if (last->HasChangedFields()) return;  // They hide or remove increments; ValuesFollowTheModel checks that.
  std::vector<const Edit*> of_least;
  std::vector<const Edit*> of_greatest;
  bool is_counter = false;
  for (const Write* write : increments) {
    const Write::Change& change = *write->Find(key);
    if (change.state->IsBelow(*last) || last->IsBelow(*change.state)) continue;
    const bool must_count = write->committed && !write->gone;
    is_counter |= must_count;
    if (must_count || change.edit->delta < 0) of_least.push_back(change.edit);
    if (must_count || change.edit->delta > 0) of_greatest.push_back(change.edit);
  }
  const int64_t least = last->SumWith(of_least);
  const int64_t greatest = last->SumWith(of_greatest);
  for (NodeIndex node = 0; is_counter && node < facts().size(); ++node) {
    const Write::Change* const held = facts().HeldChange(node, key);
    const bool has_value = held != nullptr && held->value;
    if (!has_value && last->IsExpired(facts().HighestWallMs())) continue;
    Compared();
    int64_t sum = 0;
    if (has_value && absl::SimpleAtoi(held->value->bytes, &sum) && least <= sum && sum <= greatest) continue;
    if (facts().HasOrphan(key, *last)) return;
    Violated(absl::StrCat(key, " is ", has_value ? held->value->bytes : "absent", " at node ", NodeId(node),
                          ", but its increments add up to ", least,
                          least == greatest ? "" : absl::StrCat(" to ", greatest)));
  }
}

}  // namespace lamppost::sim
