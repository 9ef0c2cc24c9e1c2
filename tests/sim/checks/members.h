// Checks that unready nodes serve no reads, and that removed members are rejected.
#ifndef LAMPPOST_TESTS_SIM_CHECKS_MEMBERS_H_
#define LAMPPOST_TESTS_SIM_CHECKS_MEMBERS_H_

#include <deque>
#include <map>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "tests/sim/check.h"

namespace lamppost::sim {

// A node that lacks part of the data, or has been removed, answers no read and applies no write that reads.
//
// A node lacks data if it has received versions from its peers and its version vector covers none
// of their writes yet.
class UnreadyNodesDoNotRead : public Check {
 public:
  UnreadyNodesDoNotRead(const Facts* facts, Findings* findings)
      : Check("readiness", facts, findings), is_unready_(facts->size()) {}
  void OnStarted(NodeIndex node) override { is_unready_[node] = {IsUnready(node)}; }
  void OnCommitted(NodeIndex node, const kv::Output& output) override;
  void OnReleased(NodeIndex node) override { is_unready_[node].pop_front(); }
  void OnRead(NodeIndex node, const Request& request, const Reply& reply) override;

 private:
  bool IsUnready(NodeIndex node) const;

  // By node: after its latest released group, and after each later one.
  std::vector<std::deque<bool>> is_unready_;
};

// A node that knows of another node's removal rejects its messages. After the other node has been added
// again, it must have a data directory that was created after the removal.
class RemovedMembersAreRejected : public Check {
 public:
  RemovedMembersAreRejected(const Facts* facts, Findings* findings)
      : Check("members", facts, findings), barred_(facts->size()) {}
  void OnReceived(NodeIndex node, const Packet& packet, uint64_t now) override;
  void OnStarted(NodeIndex node) override { barred_[node].clear(); }
  void OnStopped(NodeIndex node, Loss loss, size_t lost) override;
  void OnCommitted(NodeIndex node, const kv::Output& output) override;

 private:
  // Whether the sender was barred when the node's last group ended.
  bool IsBarred(NodeIndex node, const kv::SyncMessage& message) const;

  std::vector<std::map<std::string, kv::MemberRecord>> barred_;  // For each node: the records by node id.
  // For the unanswered messages, by node and link: whether any of them may be accepted.
  std::map<std::pair<NodeIndex, kv::LinkId>, bool> waiting_;
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_CHECKS_MEMBERS_H_
