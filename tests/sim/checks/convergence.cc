#include "tests/sim/checks/convergence.h"

#include <map>

#include "absl/strings/str_cat.h"
#include "services/kv/core/testing/store_audit.h"

namespace lamppost::sim {

void ContentsAreEqual::OnEnd() {
  using kv::testing::Tombstones;
  const auto first = kv::testing::Dump(facts().node(0).disk(), Tombstones::kLeftOut);
  for (NodeIndex node = 0; node < facts().size(); ++node) {
    const Disk& disk = facts().node(node).disk();
    Compared();
    if (const std::string what = kv::testing::Audit(disk); !what.empty()) {
      Violated(absl::StrCat("the store of node ", NodeId(node), ": ", what));
    }
    if (facts().node(node).replicator().state().hash.Total() !=
        facts().node(0).replicator().state().hash.Total()) {
      Violated(absl::StrCat("nodes A and ", NodeId(node), " have different content hashes"));
    }
    const auto contents = kv::testing::Dump(disk, Tombstones::kLeftOut);
    if (contents.size() != first.size())
      Violated(absl::StrCat("node ", NodeId(node), " and node A have different numbers of keys"));
    for (const auto& [key, version] : first) {
      Compared();
      const auto it = contents.find(key);
      if (it != contents.end() && it->second == version) continue;
      Violated(absl::StrCat("key ", key, " differs between nodes A and ", NodeId(node)));
    }
  }
}

void ContentsAreEqual::OnNotSettled(const std::string&) {
  for (NodeIndex node = 1; node < facts().size(); ++node) {
    if (!facts().node(0).IsUp() || !facts().node(node).IsUp()) continue;
    const kv::ReplicatorView& a = facts().node(0).replicator();
    const kv::ReplicatorView& b = facts().node(node).replicator();
    if (!Agree(a.version_vector(), b.version_vector()) || a.state().hash.Total() == b.state().hash.Total())
      continue;
    Violated(
        absl::StrCat("nodes A and ", NodeId(node), " have equal version vectors and different contents"));
  }
}

}  // namespace lamppost::sim
