// Checks that a simulator detects its deliberate bugs (tests/mutations/mutation.h). All simulators use it.
#ifndef LAMPPOST_TESTS_SIM_CATCH_MUTATIONS_H_
#define LAMPPOST_TESTS_SIM_CATCH_MUTATIONS_H_

#include <cstddef>
#include <cstdint>
#include <functional>
#include <ostream>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "tests/mutations/mutation.h"

namespace lamppost::sim {

struct Expectation {
  const char* mutation = nullptr;
  std::vector<std::string> checks;  // All of them must fail.
  uint64_t first_seed = 0;          // The first one to try.
  const char* plan = nullptr;  // For a bug that random seeds rarely reveal: the file of a plan that does.
};

struct MutationTable {
  mutation::Part part = mutation::Part::kStore;
  std::vector<std::string> checks;  // Some bug must make each of them fail.
  std::vector<Expectation> expectations;
  uint64_t stride = 1;     // From one seed to the next.
  uint64_t seeds_max = 0;  // A bug must be detected within this number of seeds.
  // Run a seed or a plan, and return the names of the checks that have failed. Called on several threads.
  std::function<std::vector<std::string>(uint64_t seed)> play;
  std::function<absl::StatusOr<std::vector<std::string>>(const std::string& plan)> play_plan;
};

// Runs the simulator with each deliberate bug, or only with the one called `name`, until all expected checks
// have failed: the bug's plan first, then seeds from `first_seed`. Prints one line per bug.
//
// Returns true if every bug was detected in time. If `name` is empty, three more conditions apply: all bugs
// are in the table, every check detects one, and the seeds that have revealed the bugs pass without them.
//
// Requires a build with mutations.
bool CatchMutations(const MutationTable& table, const std::string& name, size_t threads, std::ostream* out);

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_CATCH_MUTATIONS_H_
