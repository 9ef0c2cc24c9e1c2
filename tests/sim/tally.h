// Counts the faults that took effect in a run, and the comparisons by the checks.
#ifndef LAMPPOST_TESTS_SIM_TALLY_H_
#define LAMPPOST_TESTS_SIM_TALLY_H_

#include <array>
#include <cstdint>
#include <map>
#include <string>

#include "tests/sim/excuses.h"
#include "tests/sim/plan.h"

namespace lamppost::sim {

struct Tally {
  std::array<uint64_t, kRates> rates = {};  // The number of messages that each rate has affected.
  std::map<std::string, uint64_t> strikes;  // By the name of the fault; 0: given up.
  std::map<std::string, uint64_t> checked;  // Comparisons, by invariant.
  Excuses excuses;
  // As in oracle::Verdict.
  std::map<std::string, uint64_t> fates;
  std::map<std::string, uint64_t> exemptions;
  std::map<std::string, uint64_t> promise_ends;  // By the names of their excuses.
  std::map<std::string, uint64_t> other;

  void Hit(Rate rate) { ++rates[static_cast<size_t>(rate)]; }
  uint64_t HitsOf(Rate rate) const { return rates[static_cast<size_t>(rate)]; }
  void Add(const Tally& more) {
    excuses.Add(more.excuses);
    for (size_t i = 0; i < kRates; ++i) rates[i] += more.rates[i];
    for (const auto& [name, count] : more.strikes) strikes[name] += count;
    for (const auto& [name, count] : more.checked) checked[name] += count;
    for (const auto& [name, count] : more.fates) fates[name] += count;
    for (const auto& [name, count] : more.exemptions) exemptions[name] += count;
    for (const auto& [name, count] : more.promise_ends) promise_ends[name] += count;
    for (const auto& [name, count] : more.other) other[name] += count;
  }
  friend bool operator==(const Tally& a, const Tally& b) = default;
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_TALLY_H_
