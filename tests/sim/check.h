// An invariant check. Each check is a class in checks/ and is listed in AllChecks (checks/all.cc).
#ifndef LAMPPOST_TESTS_SIM_CHECK_H_
#define LAMPPOST_TESTS_SIM_CHECK_H_

#include <algorithm>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "tests/history/history.h"
#include "tests/oracle/oracle.h"
#include "tests/sim/facts.h"
#include "tests/sim/observer.h"
#include "tests/sim/tally.h"

namespace lamppost::sim {

// Collects the violations and the numbers of comparisons of one run.
class Findings {
 public:
  static constexpr size_t kViolationsMax = 10;

  Findings(Tally* tally, Observer* trace) : tally_(tally), trace_(trace) {}

  void Violated(std::string invariant, std::string what) {
    trace_->OnNote("VIOLATED " + invariant + ": " + what);
    if (violations_.size() < kViolationsMax || !Has(invariant)) {
      violations_.push_back({std::move(invariant), std::move(what)});
    }
  }
  // Counts comparisons, because a check that never compares anything proves nothing.
  void Compared(const std::string& invariant, uint64_t times) { tally_->checked[invariant] += times; }
  void Judged(const oracle::Verdict& verdict) {
    tally_->fates = verdict.fates;
    tally_->exemptions = verdict.exemptions;
    for (const std::string& line : verdict.evidence) trace_->OnNote("EVIDENCE " + line);
  }

  bool Has(const std::string& invariant) const {
    return std::any_of(violations_.begin(), violations_.end(),
                       [&](const history::Violation& violation) { return violation.invariant == invariant; });
  }
  const std::vector<history::Violation>& violations() const { return violations_; }

 private:
  Tally* const tally_;
  Observer* const trace_;
  std::vector<history::Violation> violations_;
};

class Check : public Observer {
 public:
  // invariant: its id in docs/internals/testing.md, such as "I5".
  Check(std::string invariant, const Facts* facts, Findings* findings)
      : invariant_(std::move(invariant)), facts_(*facts), findings_(findings) {}
  ~Check() override { findings_->Compared(invariant_, comparisons_); }

 protected:
  const Facts& facts() const { return facts_; }
  // See excuses.h.
  bool Excused(Excuse excuse, bool has_cause = true) const { return facts_.Excused(excuse, has_cause); }
  void Compared(uint64_t times = 1) { comparisons_ += times; }
  void Violated(std::string what) { findings_->Violated(invariant_, std::move(what)); }

 private:
  const std::string invariant_;
  const Facts& facts_;
  Findings* const findings_;
  uint64_t comparisons_ = 0;
};

// Returns one check of each kind, in the order in which they must observe events, after the facts.
std::vector<std::unique_ptr<Check>> AllChecks(const Facts* facts, Findings* findings);
// Returns the names under which all checks report, including those of Pair and of tests/history.
std::vector<std::string> CheckNames();

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_CHECK_H_
