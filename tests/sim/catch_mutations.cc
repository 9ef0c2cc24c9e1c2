#include "tests/sim/catch_mutations.h"

#include <algorithm>
#include <map>
#include <optional>
#include <set>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/strings/str_join.h"
#include "tests/sim/seeds.h"

namespace lamppost::sim {
namespace {

struct Caught {
  std::map<std::string, std::string> failed;  // Maps each failed check to the first seed or plan.
  std::set<uint64_t> first_failed_seeds;      // Those in `failed`.
  uint64_t seeds = 0;

  void Add(const std::vector<std::string>& checks, const std::string& run) {
    for (const std::string& check : checks) failed.insert({check, run});
  }
  bool Has(const std::vector<std::string>& checks) const {
    return std::all_of(checks.begin(), checks.end(),
                       [&](const std::string& check) { return failed.count(check) > 0; });
  }
  std::string ToText() const {
    return absl::StrJoin(failed, ", ", [](std::string* out, const auto& entry) {
      absl::StrAppend(out, entry.first, " (", entry.second, ")");
    });
  }
};

// Runs the plan, and then seeds until all expected checks have failed.
absl::StatusOr<Caught> PlayUnder(Mutation mutation, const MutationTable& table,
                                 const Expectation& expectation, size_t threads) {
  mutation::SetActive(mutation);
  Caught caught;
  if (expectation.plan != nullptr) {
    const absl::StatusOr<std::vector<std::string>> failed = table.play_plan(expectation.plan);
    if (!failed.ok()) return failed.status();
    caught.Add(*failed, expectation.plan);
    if (caught.Has(expectation.checks)) return caught;
  }
  Seeds seeds;
  seeds.first_seed = expectation.first_seed;
  seeds.seeds = table.seeds_max;
  seeds.stride = table.stride;
  seeds.threads = threads;
  RunSeeds(seeds, table.play, [&](uint64_t seed, const std::vector<std::string>& failed) {
    ++caught.seeds;
    if (!caught.Has(failed)) caught.first_failed_seeds.insert(seed);
    caught.Add(failed, absl::StrCat("seed ", seed));
    return !caught.Has(expectation.checks);
  });
  return caught;
}

// Returns the mutations without a row, and the checks that no row expects to fail.
std::set<std::string> MissingIn(const MutationTable& table) {
  std::set<std::string> missing(table.checks.begin(), table.checks.end());
  for (const mutation::Description& each : mutation::All()) {
    if (each.part == table.part) missing.insert(each.name);
  }
  for (const Expectation& expectation : table.expectations) {
    missing.erase(expectation.mutation);
    for (const std::string& check : expectation.checks) missing.erase(check);
  }
  return missing;
}

}  // namespace

bool CatchMutations(const MutationTable& table, const std::string& name, size_t threads, std::ostream* out) {
  std::vector<Expectation> selected;
  for (const Expectation& each : table.expectations) {
    if (name.empty() || name == each.mutation) selected.push_back(each);
  }
  if (selected.empty()) *out << "mutation_table.cc does not contain the mutation " << name << "\n";
  bool good = !selected.empty();
  std::set<uint64_t> failed_seeds;
  for (const Expectation& expectation : selected) {
    const std::optional<Mutation> mutation = mutation::Find(expectation.mutation);
    if (!mutation) {
      *out << "unknown mutation " << expectation.mutation << ": only sim_mutated contains mutations\n";
      return false;
    }
    const absl::StatusOr<Caught> caught = PlayUnder(*mutation, table, expectation, threads);
    if (!caught.ok()) {
      *out << expectation.mutation << ": " << caught.status().message() << "\n";
      return false;
    }
    const bool all = caught->Has(expectation.checks);
    good &= all;
    failed_seeds.insert(caught->first_failed_seeds.begin(), caught->first_failed_seeds.end());
    *out << absl::StrFormat("%-8s %-25s expected %-14s after %4d seeds: %s\n", all ? "found" : "MISSED",
                            expectation.mutation, absl::StrJoin(expectation.checks, "+"), caught->seeds,
                            caught->ToText())
         << std::flush;
  }
  if (!name.empty()) return good;
  const std::set<std::string> missing = MissingIn(table);
  for (const std::string& each : missing) *out << "mutation_table.cc does not contain " << each << "\n";
  // A seed that also fails without its bug would prove nothing.
  mutation::SetActive(Mutation::kNone);
  Caught without_bug;
  for (const uint64_t seed : failed_seeds) without_bug.Add(table.play(seed), absl::StrCat("seed ", seed));
  const bool passed = without_bug.failed.empty();
  *out << absl::StrFormat("%-8s %-25s the same %d seeds: %s\n", passed ? "passed" : "FAILED", "(no mutation)",
                          failed_seeds.size(), without_bug.ToText());
  return good && passed && missing.empty();
}

}  // namespace lamppost::sim
