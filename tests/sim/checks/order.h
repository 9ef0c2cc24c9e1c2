// I3 and I17: the order of versions, and their causal contexts.
#ifndef LAMPPOST_TESTS_SIM_CHECKS_ORDER_H_
#define LAMPPOST_TESTS_SIM_CHECKS_ORDER_H_

#include <map>
#include <string>
#include <vector>

#include "tests/sim/check.h"

namespace lamppost::sim {

// I3: the choice of the last writer is commutative, associative and idempotent. Checked with versions of the
// same key from the run.
class MergeLaws : public Check {
 public:
  MergeLaws(const Facts* facts, Findings* findings) : Check("I3", facts, findings) {}
  void OnCommitted(NodeIndex node, const kv::Output& output) override;
  void OnEnd() override;

 private:
  static constexpr size_t kVersionsMax = 6;  // For each key.

  std::map<std::string, std::vector<kv::Version>> versions_;
};

// I17: a version's causal context includes another write of the key exactly if the writer knew that write.
// Otherwise the ledger would contain false conflicts, or lack real ones. Checked wherever two versions meet.
class CausalContextIsExact : public Check {
 public:
  CausalContextIsExact(const Facts* facts, Findings* findings) : Check("I17", facts, findings) {}
  void OnReceived(NodeIndex node, const Packet& packet, uint64_t now) override;
  void OnCommitted(NodeIndex node, const kv::Output& output) override;

 private:
  // Checks whether the causal context of `later` is right about `earlier`, which has the lower timestamp.
  void CheckContext(const Timestamp& later, const Timestamp& earlier, const std::string& key);
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_CHECKS_ORDER_H_
