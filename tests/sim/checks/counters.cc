#include "tests/sim/checks/counters.h"

#include <algorithm>
#include <set>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"

namespace lamppost::sim {

void IncrementsAddUp::OnEnd() {
  for (const auto& [key, writes] : facts().changes()) {
    if (kv::IsElementKey(key)) continue;
    std::vector<const Write*> increments;
    bool is_only_incremented = true;
    for (const Write* write : writes) {
      const Edit* const edit = write->Find(key)->edit;
      is_only_incremented &= !write->is_eviction;
      if (edit == nullptr) continue;
      if (edit->verb == model::Verb::kIncrement) increments.push_back(write);
      is_only_incremented &= edit->verb == model::Verb::kIncrement && edit->expires_unix_ms == 0;
    }
    if (increments.empty()) continue;
    if (!facts().plan().IsPair()) CheckRetries(increments);  // "once" judges those of a pair.
    if (is_only_incremented && !facts().IsRotten(key)) CheckSum(key, increments);
  }
}

void IncrementsAddUp::CheckRetries(const std::vector<const Write*>& increments) {
  std::set<std::string> request_ids;
  for (const Write* write : increments) {
    const auto is_coordinator = [&](const history::DiskLoss& loss) {
      return loss.node == NodeId(write->coordinator);
    };
    if (write->request_id.empty() || !write->committed ||
        Excused("lost-ids", std::any_of(facts().losses().begin(), facts().losses().end(), is_coordinator)))
      continue;
    Compared();
    if (!request_ids.insert(write->request_id).second)
      Violated(absl::StrCat("request ", write->request_id, " counts twice"));
  }
}

void IncrementsAddUp::CheckSum(const std::string& key, const std::vector<const Write*>& increments) {
  int64_t least = 0;
  int64_t greatest = 0;
  bool is_counter = false;
  for (const Write* write : increments) {
    const int64_t delta = write->Find(key)->edit->delta;
    const bool must_count = facts().MustBeKept(*write);
    is_counter |= must_count;
    if (must_count || delta < 0) least += delta;
    if (must_count || delta > 0) greatest += delta;
  }
  for (NodeIndex node = 0; is_counter && node < facts().size(); ++node) {
    const Write::Change* const held = facts().HeldChange(node, key);
    const bool has_value = held != nullptr && held->value;
    Compared();
    int64_t sum = 0;
    if (has_value && absl::SimpleAtoi(held->value->bytes, &sum) && least <= sum && sum <= greatest) continue;
    Violated(absl::StrCat(key, " is ", has_value ? held->value->bytes : "absent", " at node ", NodeId(node),
                          ", but its increments add up to ", least,
                          least == greatest ? "" : absl::StrCat(" to ", greatest)));
  }
}

}  // namespace lamppost::sim
