#include "tests/sim/checks/replaced_store.h"

#include "absl/strings/str_cat.h"
#include "services/kv/core/store/record.h"

namespace lamppost::sim {

void ReplacedStoreFills::OnStarted(NodeIndex index) {
  const Node& node = facts().node(index);
  if (!node.disk().is_replacement() || node.replicator().local_state().incarnation != 0) return;
  if (kv::ReadState(node.disk().undamaged()).ok()) return;
  Compared();
  if (!node.replicator().IsFilling())
    Violated(absl::StrCat("node ", NodeId(index), " is empty, but not filling"));
}

}  // namespace lamppost::sim
