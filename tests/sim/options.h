// The simulator's command line.
#ifndef LAMPPOST_TESTS_SIM_OPTIONS_H_
#define LAMPPOST_TESTS_SIM_OPTIONS_H_

#include <cstdint>
#include <optional>
#include <string>
#include <variant>

#include "tests/sim/plan.h"

namespace lamppost::sim {

struct Options {
  static constexpr uint64_t kForeverMs = UINT64_MAX / 1000;

  uint64_t first_seed = 1;
  uint64_t seeds = 1000;
  std::optional<double> minutes;
  std::optional<Shape> shape;  // A sweep runs only the seeds of this shape.
  size_t jobs = 0;             // Threads; 0: one for each processor.
  uint64_t failures_max = 5;   // A sweep ends after this number of failed seeds.

  bool hashes = false;  // Print the trace hash of each seed.
  // The mode. At most one of the next four is set; otherwise the program runs a sweep. Each text is a seed,
  // or a file with a plan.
  std::string replay;
  std::string shrink;
  std::string plan;
  bool mutations = false;

  bool brief = false;     // For replay: print only the essential events.
  std::string draw_file;  // For replay. Empty: no drawing.
  // The part of the replay that is drawn, in virtual time. until_ms is exclusive.
  uint64_t from_ms = 0;
  uint64_t until_ms = kForeverMs;
  std::string out_file;  // For shrink. Empty: standard output.
  std::string mutation;  // Empty: all if `mutations` is set, otherwise none.
  std::string without;   // An exemption of the oracle that does not apply. Empty: all apply.
  std::string plans = "tests/sim/regressions";
};

struct ExitNow {
  int code = 0;
};

// Returns the options, or the exit status after printing a help text or an error.
std::variant<Options, ExitNow> ParseCommandLine(int argc, const char* const* argv);

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_OPTIONS_H_
