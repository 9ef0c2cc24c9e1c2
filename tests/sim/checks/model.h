// The rules of docs/reference/merging.md: values, expiries and conditions.
#ifndef LAMPPOST_TESTS_SIM_CHECKS_MODEL_H_
#define LAMPPOST_TESTS_SIM_CHECKS_MODEL_H_

#include <set>
#include <string>
#include <vector>

#include "tests/sim/check.h"

namespace lamppost::sim {

// After each commit, a node has the value and the expiry that the model predicts from the versions that the
// node has merged. A collection has the predicted elements whenever the node has all writes that its versions
// depend on. In the end, each element is the merge of all of its acknowledged writes.
//
// A value is removed only if it is empty, or if it has expired at every member and the remover has their
// earlier writes.
class ValuesFollowTheModel : public Check {
 public:
  ValuesFollowTheModel(const Facts* facts, Findings* findings)
      : Check("model", facts, findings), unread_(facts->size()) {}
  void OnCommitted(NodeIndex node, const kv::Output& output) override;
  void OnEnd() override;

 private:
  // Reports the violation unless the model cannot predict the key.
  void Differs(NodeIndex node, const std::string& key, const std::string& how,
               const model::Header* expected = nullptr);
  void CheckHeader(NodeIndex node, const std::string& key, const model::Header& expected);
  void CheckRemoval(NodeIndex node, const Write& removal, const Write::Change& change);
  bool HasAllDependencies(NodeIndex node, const std::string& key) const;
  void CheckContent(NodeIndex node, const std::string& key);
  void CheckFinalElement(const std::string& stored_key, const model::Header& header);

  std::vector<std::set<std::string>>
      unread_;  // By node: the collections that have changed since CheckContent.
};

// No read returns a value that has expired by the wall clock of the answering node.
class ExpiredValuesAreAbsent : public Check {
 public:
  ExpiredValuesAreAbsent(const Facts* facts, Findings* findings) : Check("expiry", facts, findings) {}
  void OnRead(NodeIndex node, const Request& request, const Reply& reply) override;
};

// A conditional write takes effect exactly if its conditions hold at the answering node. An Expire takes
// effect exactly if the key has a value there, and a deletion of fields if it finds one. A write changes
// exactly the elements that the client has named.
class ConditionsHold : public Check {
 public:
  ConditionsHold(const Facts* facts, Findings* findings) : Check("conditions", facts, findings) {}
  void OnCommitted(NodeIndex node, const kv::Output& output) override;

 private:
  bool IsPredictable(NodeIndex node, const std::string& key) const;
  void CheckApplied(const Write& write, const Write::Change& change);
  void CheckElements(const Write& write, const Write::Change& change);
  void CheckDeclined(NodeIndex node, const Facts::Declined& declined);
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_CHECKS_MODEL_H_
