// I10 and I11: the guarantees of request ids.
#ifndef LAMPPOST_TESTS_SIM_CHECKS_REQUESTS_H_
#define LAMPPOST_TESTS_SIM_CHECKS_REQUESTS_H_

#include <map>
#include <set>
#include <string>
#include <tuple>
#include <utility>
#include <vector>

#include "tests/sim/check.h"

namespace lamppost::sim {

// I10: a request id takes effect at most once at a node, and all its replays are equal. A pipelined write
// that the node has declined takes no effect there later. On every node, a replay may omit the value, sum or
// counts of the write, but never returns different ones.
class RequestsTakeEffectOnce : public Check {
 public:
  RequestsTakeEffectOnce(const Facts* facts, Findings* findings) : Check("I10", facts, findings) {}
  void OnReply(NodeIndex node, const Request& request, const Reply& reply) override;
  void OnReleased(NodeIndex node) override;
  void OnStopped(NodeIndex node, Loss loss, size_t lost) override;
  void OnDiskExchanged(NodeIndex node) override {
    if (Excused("lost-ids")) Forget(node);
  }

 private:
  void Forget(NodeIndex node);
  void CompareResults(const kv::Proposal& proposal, const kv::WriteResult& result);

  // The parts of each write's result that some reply has had, by request id, version and name of the part.
  std::map<std::tuple<std::string, Timestamp, std::string>, std::string> parts_;
  std::map<std::pair<NodeIndex, std::string>, Timestamp> first_;  // The first result of each id.
  std::set<std::pair<NodeIndex, std::string>> declined_;          // Only in a cluster; a pair has "once".
};

// I11: a node rejects a request id that it has already used for another write.
class ReusedIdsAreRejected : public Check {
 public:
  ReusedIdsAreRejected(const Facts* facts, Findings* findings) : Check("I11", facts, findings) {}
  void OnReleased(NodeIndex node) override;
  void OnStopped(NodeIndex node, Loss loss, size_t lost) override;
  void OnDiskExchanged(NodeIndex node) override {
    if (Excused("lost-ids")) Forget(node);
  }

 private:
  void Forget(NodeIndex node);

  std::map<std::pair<NodeIndex, std::string>, Facts::Answered> used_;  // The write of each id.
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_CHECKS_REQUESTS_H_
