// I17: the conflict ledger at the end of a run, when all nodes have the same data.
#ifndef LAMPPOST_TESTS_SIM_CHECKS_LEDGER_H_
#define LAMPPOST_TESTS_SIM_CHECKS_LEDGER_H_

#include <map>
#include <set>
#include <string>
#include <vector>

#include "services/kv/core/store/conflict.h"
#include "tests/sim/check.h"

namespace lamppost::sim {

// Each ledger entry describes two real, different and concurrent versions, whose merge drops a write of the
// loser. The loser had not expired, and the entry expires with the values. The ledger stays within its limit,
// and drops no entry while there is room. Resolved conflicts stay resolved.
class LedgerIsCorrect : public Check {
 public:
  LedgerIsCorrect(const Facts* facts, Findings* findings) : Check("I17", facts, findings) {}
  void OnEnd() override;

 private:
  void CheckSize();
  void CheckEntry(const Write::Change& entry);
  // These two return why the entry is wrong, or null.
  const char* FlawOfKeyEntry(const kv::Conflict& conflict) const;
  const char* FlawOfElementEntry(const kv::Conflict& conflict) const;
  void CheckResolved(const Write& write, const std::map<std::string, kv::Conflict>& entries,
                     const std::set<std::string>& dropped);
  // Returns the real versions that match a version in an entry.
  std::vector<const Write*> VersionsOf(const std::string& key, const kv::Version& version) const;
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_CHECKS_LEDGER_H_
