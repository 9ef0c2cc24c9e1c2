// Checks what follows after a node has set its damaged store aside.
#ifndef LAMPPOST_TESTS_SIM_CHECKS_REPLACED_STORE_H_
#define LAMPPOST_TESTS_SIM_CHECKS_REPLACED_STORE_H_

#include "tests/sim/check.h"

namespace lamppost::sim {

// The node starts as filling.
class ReplacedStoreFills : public Check {
 public:
  ReplacedStoreFills(const Facts* facts, Findings* findings) : Check("replaced", facts, findings) {}
  void OnStarted(NodeIndex node) override;
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_CHECKS_REPLACED_STORE_H_
