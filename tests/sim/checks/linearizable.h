// Promises (1) to (3) of a pair: one order of all requests explains every reply, and the final data.
#ifndef LAMPPOST_TESTS_SIM_CHECKS_LINEARIZABLE_H_
#define LAMPPOST_TESTS_SIM_CHECKS_LINEARIZABLE_H_

#include <array>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "tests/sim/check.h"

namespace lamppost::sim {

// The simulator knows when each request has taken effect: a read when it ran, and a write when its group was
// committed. That moment lies between the request and the reply. So the history is linearizable if, in this
// order, each execution has found the keys as the previous ones have left them. Whether a write has the right
// effect on what it has found is a matter of the check "model".
//
// Only the executions without a reply leave a choice, because they may have been undone. A primary loses only
// its latest writes, which keeps the number of choices small. An eviction or the removal of an expired value
// counts as a write without a reply.
class RepliesAreLinearizable : public Check {
 public:
  RepliesAreLinearizable(const Facts* facts, Findings* findings) : Check("linearizable", facts, findings) {}

  void OnRead(NodeIndex node, const Request& request, const Reply& reply) override;
  void OnAttempted(NodeIndex node, const kv::Output& output, uint64_t now) override;
  void OnCommitted(NodeIndex node, const kv::Output& output) override;
  void OnAbandoned(NodeIndex node, const kv::Output& output) override;
  void OnCommitFailed(NodeIndex node, const kv::Output& output) override { OnAbandoned(node, output); }
  void OnReply(NodeIndex node, const Request& request, const Reply& reply) override;
  void OnPromisesEnded(Excuse) override { CheckHistory(); }
  void OnEnd() override;
  void OnNotSettled(const std::string&) override;

 private:
  using Contents = std::map<std::string, model::Reading>;
  // A read, or the writes of a group.
  struct Execution {
    NodeIndex node = 0;
    uint64_t tenure = 0;  // As in Node.
    uint64_t at_us = 0;
    uint64_t unix_ms = 0;
    Contents found;
    Contents left = {};  // Empty for a read.
    bool has_reply = false;
  };
  // The writes of a group that is being committed.
  struct Pending {
    Execution execution;
    std::vector<const Write*> writes;
    std::optional<size_t> position = {};  // In executions_.
  };

  // Returns its position.
  size_t Append(Execution execution);
  Execution Begin(NodeIndex node, uint64_t unix_ms);
  void Place(Pending* pending);
  void Complete(NodeIndex node, const kv::StoreReader& after);
  void CheckHistory();

  std::vector<Execution> executions_;
  std::array<std::optional<Pending>, 2> pending_;
  std::map<uint64_t, size_t> first_of_tenure_;
  std::map<const Write*, size_t> of_write_;  // Only for lookups.
  std::map<std::pair<NodeIndex, kv::ProposalId>, size_t> of_declined_;
  std::map<std::pair<ClientIndex, uint64_t>, size_t> of_read_;  // By the client's attempt.
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_CHECKS_LINEARIZABLE_H_
