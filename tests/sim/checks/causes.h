// Some decisions of a node excuse it from other checks. Each of them needs its cause in the plan.
#ifndef LAMPPOST_TESTS_SIM_CHECKS_CAUSES_H_
#define LAMPPOST_TESTS_SIM_CHECKS_CAUSES_H_

#include <map>
#include <utility>

#include "tests/sim/check.h"

namespace lamppost::sim {

// | a node                       | needs                                                                   |
// | gives a member up            | a short disk, a silent member, and any claim that a witness could grant |
// | removes expired values early | a member that it has given up, or the claim of the witness or operator  |
// | drops a member, or leaves    | a fault that removes or adds one of the two                             |
//
// A node must wait for a member again once that is back. Pair reports a node that leaves the in-sync set, or
// drops its replica, without a fault. The checks "evicts" and "undo" judge the causes of evictions and undos,
// and I17 that of a full ledger.
class DecisionsHaveCauses : public Check {
 public:
  DecisionsHaveCauses(const Facts* facts, Findings* findings) : Check("causes", facts, findings) {}
  void OnStarted(NodeIndex node) override;
  void OnAnswerTaken(NodeIndex node, NodeIndex from) override;
  void OnAttempted(NodeIndex node, const kv::Output& output, uint64_t now) override;
  void OnEnd() override;
  void OnRecovered(NodeIndex) override { OnEnd(); }

 private:
  // What a process has heard from another node, in its NodeMs.
  struct Contact {
    uint64_t answered_ms = 0;  // The latest answer of an earlier group, or else the start of the process.
    uint64_t arrived_ms = 0;   // The same, including the present group.
    bool has_answered = false;
    bool is_given_up = false;
  };

  void CheckGivingUp(NodeIndex node, NodeIndex other, const Contact& contact);

  std::map<std::pair<NodeIndex, NodeIndex>, Contact> contacts_;
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_CHECKS_CAUSES_H_
