// The check "oracle": no acknowledged value, element or increment vanishes without a trace.
#ifndef LAMPPOST_TESTS_SIM_CHECKS_LOSSES_H_
#define LAMPPOST_TESTS_SIM_CHECKS_LOSSES_H_

#include <cstddef>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "tests/oracle/oracle.h"
#include "tests/oracle/recorder.h"
#include "tests/sim/check.h"

namespace lamppost::sim {

// Reports the run to the oracle (tests/oracle/oracle.h). It takes only the clients' operations and the lost
// disks from the facts, and nothing from the model.
class NothingVanishes : public Check {
 public:
  NothingVanishes(const Facts* facts, Findings* findings)
      : Check("oracle", facts, findings), findings_(findings), recorder_(facts->size(), &oracle_) {}

  void OnStarted(NodeIndex node) override;
  void OnStopped(NodeIndex, Loss, size_t) override { NoteDiskLosses(); }
  void OnDiskExchanged(NodeIndex) override { NoteDiskLosses(); }
  void OnMerge(NodeIndex node, const std::string& key, const std::optional<Timestamp>& held,
               const kv::Version& version) override;
  void OnAttempted(NodeIndex node, const kv::Output& output, uint64_t now) override;
  void OnReleased(NodeIndex node) override;
  void OnReply(NodeIndex node, const Request& request, const Reply& reply) override;
  void OnEnd() override;

 private:
  void NoteDiskLosses();
  void Acknowledge(const Write* write);
  // Returns those that apply to this run.
  std::set<std::string> Exemptions() const;

  Findings* const findings_;
  oracle::Oracle oracle_;
  oracle::Recorder recorder_;
  std::map<const Write*, std::vector<oracle::WriteId>> ids_;  // Only for lookups.
  size_t noted_losses_ = 0;
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_CHECKS_LOSSES_H_
