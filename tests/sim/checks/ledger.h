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

// Each ledger entry describes two real, different values. The winner has the higher base or generation, hides
// the loser's type or field, or has an expiry that ends the loser's fields. Its writer did not know all of
// the loser. The loser had not expired, and the entry expires with the values. The ledger stays within its
// limit, and drops no entry while there is room. Resolved conflicts stay resolved.
class LedgerIsCorrect : public Check {
 public:
  LedgerIsCorrect(const Facts* facts, Findings* findings) : Check("I17", facts, findings) {}
  void OnEnd() override;

 private:
  void CheckSize();
  void CheckEntry(const Write::Change& entry);
  // These two return why the entry is wrong, or null.
  const char* FlawOfKeyEntry(const kv::Conflict& conflict) const;
  const char* FlawOfFieldEntry(const kv::Conflict& conflict) const;
  void CheckResolved(const Write& write, const std::map<std::string, kv::Conflict>& entries,
                     const std::set<std::string>& dropped);
  // Returns the states of the real versions that match a version in an entry.
  std::vector<KeyState::Ptr> StatesOf(const std::string& key, const kv::Version& version) const;
  // Whether the writer of the winner knew all edits of the loser that can be lost.
  bool KnewAll(const Write& winner, const KeyState& loser, const kv::Conflict& conflict) const;
};

// If an acknowledged Put, Delete, increment or change of a field does not count in the end, it is in the
// ledger. Or a writer that knew it has replaced it, or it has expired, or it has lost to an equal value. I5
// covers the loss of ledger entries, as of any other record.
class LosingWritesAreRecorded : public Check {
 public:
  LosingWritesAreRecorded(const Facts* facts, Findings* findings) : Check("I17", facts, findings) {}
  void OnEnd() override;

 private:
  bool IsRecorded(const std::string& key, const Write& loser) const;
  // Whether an entry has a value of the key or field that includes the edit.
  bool IsRecorded(const std::string& key, const FieldEdit& edit) const;
  bool HasLostToEqualValue(const Write& loser, const std::string& key) const;
  bool WasReplacedByAClient(const Write& write, const std::string& key) const;
  bool WasWrittenAgain(const Write& write, const std::string& key) const;
  // last: the final state of the key.
  void CheckWrite(const Write& write, const std::string& key, const KeyState& last);
  void CheckField(const Write& write, const std::string& key, const FieldEdit& edit, const KeyState& last);
  void CollectEntries();

  std::multimap<std::string, kv::Conflict> entries_;  // By key: the last version of each entry ever written.
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_CHECKS_LEDGER_H_
