// The rules of docs/reference/merging.md#counters.
#ifndef LAMPPOST_TESTS_SIM_CHECKS_COUNTERS_H_
#define LAMPPOST_TESTS_SIM_CHECKS_COUNTERS_H_

#include <string>
#include <vector>

#include "tests/sim/check.h"

namespace lamppost::sim {

// In the end, a counter that has only been incremented is the sum of the acknowledged increments, plus at
// most those of unknown outcome, on every node. A retry counts once. The model judges the other counters.
class IncrementsAddUp : public Check {
 public:
  IncrementsAddUp(const Facts* facts, Findings* findings) : Check("counters", facts, findings) {}
  void OnEnd() override;

 private:
  void CheckRetries(const std::vector<const Write*>& increments);
  void CheckSum(const std::string& key, const std::vector<const Write*>& increments);
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_CHECKS_COUNTERS_H_
