// The rules of docs/counters.md.
#ifndef LAMPPOST_TESTS_SIM_CHECKS_COUNTERS_H_
#define LAMPPOST_TESTS_SIM_CHECKS_COUNTERS_H_

#include <string>
#include <vector>

#include "tests/sim/check.h"

namespace lamppost::sim {

// In the end, a counter that no client has set or deleted is the sum of the acknowledged increments, plus at
// most those of unknown outcome, on every node. In other counters, each increment counts, or a Put or Delete
// has replaced it knowingly, or the ledger has it. No increment counts after a Put or Delete that knew it.
class IncrementsAddUp : public Check {
 public:
  IncrementsAddUp(const Facts* facts, Findings* findings) : Check("counters", facts, findings) {}
  void OnEnd() override;

 private:
  struct Writes {
    std::vector<const Write*> increments;
    std::vector<const Write*> bases;  // Puts and Deletes of clients.
    bool has_expiry = false;
  };

  void CheckRetries(const Writes& writes);
  void CheckSum(const std::string& key, const Writes& writes);
  void CheckReplaced(const std::string& key, const Writes& writes);
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_CHECKS_COUNTERS_H_
