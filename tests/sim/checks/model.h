// The rules of docs/merging.md: values, expiries and conditions.
#ifndef LAMPPOST_TESTS_SIM_CHECKS_MODEL_H_
#define LAMPPOST_TESTS_SIM_CHECKS_MODEL_H_

#include <map>
#include <string>
#include <vector>

#include "tests/sim/check.h"

namespace lamppost::sim {

// After each commit, a node has the value and the expiry that KeyState predicts from the versions that the
// node has merged, and from all writes that its version vector covers. The value may be missing only if the
// node's own wall clock has reached the expiry in force.
//
// So an acknowledged value stays readable until then, unless a client's higher base or generation has
// replaced it, or its only copy was lost. No amendment undoes a Delete.
class ValuesFollowTheModel : public Check {
 public:
  ValuesFollowTheModel(const Facts* facts, Findings* findings)
      : Check("model", facts, findings), checked_(facts->size()) {}
  void OnStarted(NodeIndex node) override { checked_[node] = kv::VersionVector(); }
  void OnCommitted(NodeIndex node, const kv::Output& output) override;
  void OnEnd() override;

 private:
  // Checks that the node's versions account for the write.
  void CheckWrite(NodeIndex node, const Write& write);
  void CheckKey(NodeIndex node, const std::string& key, const KeyState& expected);
  // Returns the time up to which values may have been removed at the node.
  uint64_t ExpiredUntilMs(NodeIndex node) const;

  std::vector<kv::VersionVector> checked_;  // By node: the writes that CheckWrite has seen.
};

// No read returns a value that has expired by the wall clock of the answering node.
class ExpiredValuesAreAbsent : public Check {
 public:
  ExpiredValuesAreAbsent(const Facts* facts, Findings* findings) : Check("expiry", facts, findings) {}
  void OnReply(NodeIndex node, const Request& request, const Reply& reply) override;
};

// A conditional write takes effect exactly if its conditions hold at the answering node. An Expire takes
// effect exactly if the key has a value there, and a deletion of fields if it finds one.
class ConditionsHold : public Check {
 public:
  ConditionsHold(const Facts* facts, Findings* findings) : Check("conditions", facts, findings) {}
  void OnCommitted(NodeIndex node, const kv::Output& output) override;

 private:
  void CheckApplied(const Write& write, const Write::Change& change);
  void CheckDeclined(NodeIndex node, const Facts::Declined& declined);
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_CHECKS_MODEL_H_
