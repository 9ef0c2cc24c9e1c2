// sim: simulates the fail-over of the Redis port, with one cluster for each seed.
#include <iostream>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "absl/strings/numbers.h"
#include "absl/strings/str_format.h"
#include "tests/failover_sim/play.h"
#include "tests/mutations/mutation.h"
#include "tests/sim/catch_mutations.h"
#include "tests/sim/seeds.h"

namespace lamppost::kv::failover_sim {
namespace {

constexpr char kUsage[] = R"(Simulates the fail-over of the Redis port for each seed, and checks its promises.
usage: sim [OPTION…]
  --witness        Give the two nodes a witness, and check linearizability in every seed
  --seeds N        Run N seeds (default 1000)
  --first SEED     Begin with SEED (default 1)
  --jobs J         Use J threads (default 1)
  --failures N     Stop after N failed seeds (default 5)
  --replay SEED    Run one seed and print all events
  --mutation NAME  Run with this deliberate bug (only in sim_mutated)
  --mutations      Check that each deliberate bug is detected (only in sim_mutated)
)";

struct Options {
  std::map<std::string, uint64_t> numbers = {
      {"--seeds", 1000}, {"--first", 1}, {"--jobs", 1}, {"--failures", 5}, {"--replay", 0}};
  Family family = Family::kWithoutWitness;
  std::string mutation;
  bool catches_mutations = false;
};

std::optional<Options> Parse(const std::vector<std::string>& words) {
  Options options;
  for (size_t i = 0; i < words.size(); ++i) {
    const std::string& name = words[i];
    if (name == "--mutations") {
      options.catches_mutations = true;
    } else if (name == "--witness") {
      options.family = Family::kWithWitness;
    } else if (++i == words.size()) {
      return std::nullopt;
    } else if (name == "--mutation") {
      options.mutation = words[i];
    } else if (!options.numbers.contains(name) || !absl::SimpleAtoi(words[i], &options.numbers[name])) {
      return std::nullopt;
    }
  }
  return options;
}

// In the table of deliberate bugs, the seeds above this number stand for those with a witness.
constexpr uint64_t kWitnessSeeds = 1'000'000;

sim::MutationTable FailoverMutations() {
  sim::MutationTable table;
  table.part = mutation::Part::kFailover;
  table.seeds_max = 20000;
  table.play = [](uint64_t seed) {
    const bool has_witness = seed > kWitnessSeeds;
    const Findings findings =
        has_witness ? Play(Family::kWithWitness, seed - kWitnessSeeds) : Play(Family::kWithoutWitness, seed);
    std::vector<std::string> failed;
    for (const auto& [check, why] : findings.violations) failed.push_back(check);
    return failed;
  };
  table.expectations = {
      {"no-undo", {"linearizable"}},
      {"no-fencing", {"linearizable"}},
      {"reads-not-held", {"linearizable"}},
      {"no-lease", {"linearizable"}},
      {"timeout-counts-pause", {"steady"}},
      {"no-election", {"linearizable"}},
      {"catch-up-in-sync", {"whole", "linearizable"}},
      {"chunk-before-drop", {"whole"}},
      {"trust-after-pause", {"linearizable"}},
      {"own-timeout", {"linearizable"}},
      {"deletions-not-held", {"linearizable"}},
      {"confirm-before-fsync", {"durable"}},
      {"reply-before-fsync", {"durable"}},
      {"late-echo-counts", {"serves"}},
      {"busy-peer-is-absent", {"linearizable"}},
      {"deaf-node-gives-up", {"steady"}},
      {"dropped-replica-claims", {"linearizable", "steady"}},
      {"final-eviction", {"linearizable"}},
      {"expired-keys-count", {"serves"}},
      {"crash-ends-undo", {"oracle"}},
      {"ended-elements-vanish", {"oracle"}},
      {"losing-elements-vanish", {"oracle"}},
      {"overwritten-elements-vanish", {"oracle"}},
      {"retry-runs-in-cut", {"once"}},
      {"claim-unnamed", {"linearizable"}, kWitnessSeeds + 1},
      {"claim-absent", {"linearizable"}, kWitnessSeeds + 1},
      {"read-wins-claim", {"linearizable"}, kWitnessSeeds + 1},
      {"equal-record-keeps-version", {"linearizable"}, kWitnessSeeds + 1},
      {"claim-outlasts-return", {"linearizable"}, kWitnessSeeds + 1},
      {"release-without-echo", {"linearizable"}, kWitnessSeeds + 1},
      {"name-outlasts-lost-tail", {"linearizable"}, kWitnessSeeds + 1},
      {"early-sync-keeps-mark", {"linearizable"}, kWitnessSeeds + 1},
      {"claims-do-not-fence", {"linearizable"}, kWitnessSeeds + 1},
      {"candidate-confirms", {"linearizable"}, kWitnessSeeds + 1},
      {"reply-without-claim", {"linearizable"}, kWitnessSeeds + 1},
      {"gives-up-without-claim", {"linearizable"}, kWitnessSeeds + 1},
      {"loss-goes-unnoticed", {"asks"}, kWitnessSeeds + 1},
      {"undo-keeps-ids", {"once"}, kWitnessSeeds + 1},
      {"retry-not-held", {"once"}, kWitnessSeeds + 1},
      {"catch-up-skips-ids", {"once"}, kWitnessSeeds + 1},
  };
  return table;
}

void PrintViolations(uint64_t seed, const Findings& findings) {
  for (const auto& [check, why] : findings.violations)
    std::cout << "seed " << seed << " fails " << check << " " << why << std::endl;
}

int Sweep(const Options& options) {
  const sim::Seeds seeds = {.first_seed = options.numbers.at("--first"),
                            .seeds = options.numbers.at("--seeds"),
                            .threads = options.numbers.at("--jobs")};
  Findings sum;
  uint64_t played = 0;
  uint64_t failed = 0;
  const auto on_played = [&](uint64_t seed, const Findings& findings) {
    ++played;
    sum.hash += findings.hash;
    for (const auto& [what, count] : findings.counts) sum.counts[what] += count;
    PrintViolations(seed, findings);
    return findings.violations.empty() || ++failed < options.numbers.at("--failures");
  };
  const uint64_t elapsed_ms = sim::RunSeeds(
      seeds, [&](uint64_t seed) { return Play(options.family, seed); }, on_played);
  std::cout << absl::StreamFormat("%d seeds in %d s, %d failed\n", played, elapsed_ms / 1000, failed);
  for (const auto& [what, count] : sum.counts) std::cout << absl::StreamFormat("%10d  %s\n", count, what);
  std::cout << absl::StreamFormat("hash of all events: %016x\n", sum.hash);
  return failed == 0 && played > 0 ? 0 : 1;
}

int Main(const std::vector<std::string>& words) {
  const std::optional<Options> options = Parse(words);
  if (!options) {
    std::cout << kUsage;
    return words.front() == "--help" ? 0 : 2;
  }
  if (options->catches_mutations)
    return sim::CatchMutations(FailoverMutations(), options->mutation, options->numbers.at("--jobs"),
                               &std::cout)
               ? 0
               : 1;
  if (!options->mutation.empty()) {
    const std::optional<Mutation> mutation = mutation::Find(options->mutation);
    if (!mutation) {
      std::cerr << "sim: unknown mutation " << options->mutation << ": only sim_mutated contains mutations\n";
      return 2;
    }
    mutation::SetActive(*mutation);
  }
  const uint64_t seed = options->numbers.at("--replay");
  if (seed == 0) return Sweep(*options);
  const Findings findings = Play(options->family, seed, &std::cout);
  PrintViolations(seed, findings);
  return findings.violations.empty() ? 0 : 1;
}

}  // namespace
}  // namespace lamppost::kv::failover_sim

int main(int argc, char** argv) {
  return lamppost::kv::failover_sim::Main({argv + 1, argv + argc});
}
