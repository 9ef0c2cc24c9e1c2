// Checks what follows after a node has set its damaged store aside.
#ifndef LAMPPOST_TESTS_SIM_CHECKS_RESCUE_H_
#define LAMPPOST_TESTS_SIM_CHECKS_RESCUE_H_

#include <string>
#include <vector>

#include "tests/sim/check.h"

namespace lamppost::sim {

// The node starts as filling. At the end, a version that `lamppost rescue` would export undoes no value and
// no collected deletion that knew it, or that was written after the store was set aside.
class RescueUndoesNothing : public Check {
 public:
  RescueUndoesNothing(const Facts* facts, Findings* findings) : Check("rescue", facts, findings) {}
  void OnSetAside(NodeIndex node) override;
  void OnStarted(NodeIndex node) override;
  void OnEnd() override;

 private:
  struct Readable {
    std::string key;
    kv::Version version;
    kv::VersionVector applied;
    size_t earlier_writes;  // Of the key, at any node.
  };
  std::vector<Readable> readable_;
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_CHECKS_RESCUE_H_
