// The program of ./run chaos --long. Exit status: 0 passed, 1 failed, 2 wrong usage, 77 not possible on this
// machine.
#include <CLI/CLI.hpp>
#include <csignal>

#include "tests/integration/chaos/long/long_run.h"

int main(int argc, char** argv) {
  using namespace lamppost::chaos;
  CLI::App app(
      "long_run: tests two nodes with kills, cuts and restarts for a long time, and checks that they lose "
      "no write and that their memory and disk usage level off.");
  LongRunOptions options;
  app.add_option("--minutes", options.minutes, "Run for this many minutes; below 60, growth is not judged")
      ->capture_default_str()
      ->check(CLI::Range(1, 7 * 24 * 60));
  app.add_option("--seed", options.seed, "The seed of the fault schedule and of the clients' operations")
      ->capture_default_str();
  app.add_flag("--witness", options.has_witness,
               "Give the nodes a witness, and also check that no id is given twice");
  try {
    app.parse(argc, argv);
  } catch (const CLI::ParseError& error) {
    return app.exit(error) == 0 ? 0 : 2;
  }
  std::signal(SIGPIPE, SIG_IGN);  // hiredis may write to a node that was killed.
  const RunResult result = RunLong(options);
  if (result == RunResult::kNotPossible) return 77;
  return result == RunResult::kPassed ? 0 : 1;
}
