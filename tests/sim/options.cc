#include "tests/sim/options.h"

#include <CLI/CLI.hpp>

#include "tests/oracle/oracle.h"

namespace lamppost::sim {

std::variant<Options, ExitNow> ParseCommandLine(int argc, const char* const* argv) {
  CLI::App app(
      "Simulates a cluster or a pair with random faults for each seed, and checks the guarantees of the "
      "design.",
      "sim");
  Options options;
  double minutes = 0;
  app.add_option("--seeds", options.seeds, "Number of seeds to run")->capture_default_str();
  app.add_option("--first", options.first_seed, "First seed to run")->capture_default_str();
  std::string shape;
  CLI::Option* const shape_option =
      app.add_option("--shape", shape, "Run only the seeds of a cluster, a pair, or a pair with a witness")
          ->check(CLI::IsMember({"cluster", "pair", "witness"}));
  CLI::Option* const minutes_option =
      app.add_option("--minutes", minutes, "Start no further seed after this many minutes")
          ->check(CLI::PositiveNumber);
  app.add_option("--jobs", options.jobs, "Number of threads; 0: one per processor")->capture_default_str();
  app.add_option("--failures", options.failures_max, "Stop after this many failed seeds")
      ->check(CLI::PositiveNumber)
      ->capture_default_str();
  CLI::Option* const hashes = app.add_flag("--hashes", options.hashes, "Print the trace hash of each seed");
  CLI::Option* const replay =
      app.add_option("--replay", options.replay, "Run one SEED, or the plan in FILE, and print all events");
  CLI::Option* const shrink = app.add_option(
      "--shrink", options.shrink,
      "Reduce the plan of a failed SEED, or the plan in FILE, while it still fails, and print the result");
  CLI::Option* const plan = app.add_option("--plan", options.plan, "Print the plan of SEED");
  CLI::Option* const mutations =
      app.add_flag("--mutations", options.mutations,
                   "Check that the simulator detects each deliberate bug (only in sim_mutated)");
  app.add_flag("--brief", options.brief, "With --replay: omit greetings, heartbeats and answers that accept")
      ->needs(replay);
  CLI::Option* const draw =
      app.add_option("--draw", options.draw_file,
                     "With --replay: write a space-time diagram to this file (.svg or .html), a recording "
                     "for the playground (.playground), or the events for "
                     "other programs (.shiviz or .jsonl)")
          ->needs(replay);
  CLI::Option* const from =
      app.add_option("--from-ms", options.from_ms, "With --draw: omit events before this virtual time")
          ->needs(draw);
  app.add_option("--until-ms", options.until_ms, "With --draw: omit events from this virtual time on")
      ->needs(draw)
      ->check(CLI::Range(uint64_t{0}, Options::kForeverMs));
  from->check(CLI::Range(uint64_t{0}, Options::kForeverMs));
  app.add_option("--out", options.out_file, "With --shrink: write the plan to this file")->needs(shrink);
  app.add_option(
      "--mutation", options.mutation,
      "With --mutations: check only this deliberate bug. Otherwise: run with this bug active (only in "
      "sim_mutated)");
  app.add_option("--without", options.without, "Fail the runs that need this exemption of the oracle")
      ->check(CLI::IsMember(oracle::Oracle::Exemptions()));
  app.add_option("--plans", options.plans, "With --mutations: folder with the recorded plans")
      ->capture_default_str();
  for (CLI::Option* const one : {replay, shrink, plan, mutations, hashes}) {
    for (CLI::Option* const other : {replay, shrink, plan, mutations, hashes}) {
      if (one != other) one->excludes(other);
    }
  }
  for (CLI::Option* const one : {replay, shrink, plan, mutations}) one->excludes(shape_option);
  try {
    app.parse(argc, argv);
  } catch (const CLI::ParseError& error) {
    const int code = app.exit(error);
    return ExitNow{code == 0 ? 0 : 2};
  }
  for (size_t i = 0; i < kShapes; ++i) {
    if (shape == NameOf(static_cast<Shape>(i))) options.shape = static_cast<Shape>(i);
  }
  if (minutes_option->count() > 0) options.minutes = minutes;
  // With --minutes alone, the number of seeds is unlimited.
  if (options.minutes && app.count("--seeds") == 0) options.seeds = UINT64_MAX;
  return options;
}

}  // namespace lamppost::sim
