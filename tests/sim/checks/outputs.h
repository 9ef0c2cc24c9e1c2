// Checks that a power failure could take back nothing that has left a node.
#ifndef LAMPPOST_TESTS_SIM_CHECKS_OUTPUTS_H_
#define LAMPPOST_TESTS_SIM_CHECKS_OUTPUTS_H_

#include <cstdint>
#include <deque>
#include <vector>

#include "tests/sim/check.h"

namespace lamppost::sim {

// Each message and reply shows only a counter and an incarnation that its node has on stable storage. With
// kSync, the same holds for the writes that it shows, and for those that a watch can see.
//
// The check asks the disk what is fsynced, so it needs neither a power failure nor the node's own view.
class OutputsAreDurable : public Check {
 public:
  OutputsAreDurable(const Facts* facts, Findings* findings)
      : Check("outputs", facts, findings), states_(facts->size()) {}
  void OnStarted(NodeIndex node) override { states_[node] = {State()}; }
  void OnCommitted(NodeIndex node, const kv::Output& output) override;
  void OnFsynced(NodeIndex node) override;
  void OnReleased(NodeIndex node) override;
  void OnSent(const Packet& packet) override;
  void OnReply(NodeIndex node, const Request& request, const Reply& reply) override;

 private:
  struct State {
    uint64_t fsync_mark = 0;
    uint64_t clock_limit = 0;
    uint64_t incarnation = 0;
    kv::VersionVector writes;  // Including those of unfinished Syncs.
  };

  void CheckClock(NodeIndex node, const Timestamp& shown);
  void CheckIncarnation(NodeIndex node, const Timestamp& shown);
  void CheckWrites(NodeIndex node, const kv::VersionVector& shown);

  // By node: the state after its latest fsynced batch, and after each later one.
  std::vector<std::deque<State>> states_;
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_CHECKS_OUTPUTS_H_
