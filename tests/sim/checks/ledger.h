// I17: the conflict ledger at the end of a run, when all nodes have the same data.
#ifndef LAMPPOST_TESTS_SIM_CHECKS_LEDGER_H_
#define LAMPPOST_TESTS_SIM_CHECKS_LEDGER_H_

#include <map>
#include <set>
#include <string>
#include <tuple>
#include <vector>

#include "absl/functional/function_ref.h"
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
  const char* FlawOfFieldEntry(const kv::Conflict& conflict) const;
  void CheckResolved(const Write& write, const std::map<std::string, kv::Conflict>& entries,
                     const std::set<std::string>& dropped);
  // Returns the real versions that match a version in an entry.
  std::vector<const Write*> VersionsOf(const std::string& key, const kv::Version& version) const;
};

// No acknowledged Put, Delete, increment or element disappears, unless a client has removed or replaced it,
// it has expired, it has lost to an equal value, or the ledger has it. I5 covers the loss of ledger entries,
// as of any other record.
//
// The check knows no merge rule. It only asks which versions have held the write, its *carriers*.
class LosingWritesAreRecorded : public Check {
 public:
  LosingWritesAreRecorded(const Facts* facts, Findings* findings) : Check("I17", facts, findings) {}
  void OnEnd() override;

 private:
  using Versions = std::vector<const Write*>;
  using Holds = absl::FunctionRef<bool(const KeyState&)>;

  Versions CarriersOf(const std::string& key, Holds holds) const;
  // Whether a client has replaced a carrier with a Put or Delete of the key or element. If `by_order`, a
  // concurrent one with a higher timestamp counts, too.
  bool WasReplaced(const Write& write, const std::string& key, const Versions& carriers, bool by_order) const;
  bool HasExpired(const std::string& key, const Versions& carriers) const;
  bool IsRecorded(const std::string& key, const Versions& carriers) const;
  bool HasLostToEqualValue(const std::string& key, const Versions& carriers) const;
  bool WasWrittenAgain(const Write& write, const std::string& key) const;
  // last: the final header of the key.
  bool IsKeyWriteAccountedFor(const Write& write, const std::string& key, const model::Header& last) const;
  bool IsElementAccountedFor(const Write& write, const std::string& stored_key,
                             const model::Header& last) const;

  // The keys and losers of all entries ever written, and whether they concern an element.
  std::set<std::tuple<std::string, Timestamp, bool>> entries_;
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_CHECKS_LEDGER_H_
