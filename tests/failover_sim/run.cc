#include "tests/failover_sim/run.h"

#include <utility>

#include "absl/strings/str_format.h"

namespace lamppost::kv::failover_sim {
namespace {

constexpr uint64_t kRunEventsMax = 3'000'000;

// Unless any key can go, a very small limit would reject nearly all writes of a run.
EvictionOptions DrawEviction(sim::Random random) {
  using enum EvictionPolicy;
  const EvictionPolicy policy =
      random.Pick({kAllKeysLru, kAllKeysLru, kVolatileLru, kVolatileTtl, kNoEviction, kNoEviction});
  return {.policy = policy,
          .live_bytes_max = random.Pick<uint64_t>({policy == kAllKeysLru ? 1600u : 30'000u, 6000, 16'000}),
          .visits_max = random.Pick<size_t>({10, 8192})};
}

Setup DrawSetup(Family family, uint64_t seed, sim::Random* random) {
  Setup setup;
  if (seed % 4 == 1) setup.frame_bytes = sim::Random(seed).Pick<size_t>({100, 400});
  if (seed % 4 == 2) setup.crowded_key = sim::Random(seed).Pick({"h0", "z0", "l0", "l0", "x0"});
  setup.has_short_disks = seed % 5 == 2 || seed % 5 == 4;
  if (seed % 5 == 2 || seed % 10 == 3) setup.eviction = DrawEviction(sim::Random(seed + 2));
  if (seed % 3 == 2) setup.undo_group_bytes = sim::Random(seed + 1).Pick<uint64_t>({1, 3000});
  setup.retriers = seed % 7 < 4 ? 2 : 0;
  setup.has_long_undos = seed % 6 == 5;
  setup.weather =
      random->Pick({Weather::kPromised, Weather::kPromised, Weather::kPromised, Weather::kPromised,
                    Weather::kDisks, Weather::kCuts, Weather::kChaos, Weather::kChaos});
  if (family == Family::kWithWitness) {
    setup.has_witness = true;
    setup.weather = random->Pick({Weather::kPromised, Weather::kPromised, Weather::kDisks, Weather::kCuts,
                                  Weather::kCuts, Weather::kChaos, Weather::kChaos, Weather::kChaos});
  }
  setup.clients = random->Between(3, 6);
  setup.faults = setup.weather == Weather::kChaos ? random->Between(3, 7) : random->Between(1, 4);
  setup.durability = random->Pick({Durability::kSync, Durability::kInterval});
  setup.has_hybrid_clocks = random->Percent(80);
  setup.proves_continuity = random->Percent(70);
  setup.delay_max_us = random->Pick<uint64_t>({200, 2000, 2000, 20'000, 100'000});
  setup.flush_max_us = random->Pick<uint64_t>({200, 3000, 3000, 20'000});
  setup.wall_skew_max_ms = random->Pick<uint64_t>({0, 100, 5000});
  setup.wait_ms = !setup.HasCuts() || random->Percent(20) ? 30'000 : 5000;
  setup.chunk_bytes = random->Pick<uint64_t>({600, 128u << 10});
  setup.window_bytes = random->Pick<uint64_t>({kSmallWindowBytes, 4u << 20});
  setup.tombstone_retention_ms = random->Pick<uint64_t>({0, 0, 500});
  if (setup.weather == Weather::kChaos) {
    setup.entry_us = random->Pick<uint64_t>({0, 0, 700, 4000});
    setup.backoff_max_ms = random->Pick<uint64_t>({100, 2000});
  }
  if (random->Percent(40)) {
    setup.timeout_min_ms = random->Pick<uint64_t>({1000, 1000, 2000});
    setup.timeout_max_ms = random->Pick<uint64_t>({3000, 6000});
  }
  return setup;
}

}  // namespace

Run::Run(Family family, uint64_t seed, std::ostream* log)
    : scheduler(kRunEventsMax), random(seed), setup(DrawSetup(family, seed, &random)), log_(log) {
  constexpr const char* kWeathers[] = {"promised", "disks", "cuts", "chaos"};
  const char* const weather = kWeathers[static_cast<size_t>(setup.weather)];
  Count(absl::StrCat("weather ", weather));
  Log("weather ", weather, ", durability ", setup.durability == Durability::kSync ? "sync" : "interval",
      ", delays up to ", setup.delay_max_us, " us, flushes up to ", setup.flush_max_us, " us, clocks up to ",
      setup.wall_skew_max_ms, " ms apart, chunks of ", setup.chunk_bytes, " bytes, windows of ",
      setup.window_bytes, " bytes, ", setup.entry_us, " us for a version",
      setup.has_short_disks ? ", short disks" : "");
  if (setup.eviction.live_bytes_max != 0)
    Log(NameOf(setup.eviction.policy), " with a limit of ", setup.eviction.live_bytes_max, " bytes");
}

void Run::Fail(const std::string& check, const std::string& why) {
  if (findings.violations.try_emplace(check, absl::StrCat("at ", now_ms(), " ms: ", why)).second)
    Log("FAILED ", check, ": ", why);
}

void Run::EndPromises(const std::string& reason) {
  if (std::exchange(have_promises_ended_, true)) return;
  Log("THE PROMISES END: ", reason);
  Count(absl::StrCat("promises ended by ", reason));
}

void Run::AddLine(const std::string& line) {
  constexpr uint64_t kFnvPrime = 0x100000001B3;
  findings.hash = (findings.hash ^ scheduler.now_us()) * kFnvPrime;
  for (const char each : line) findings.hash = (findings.hash ^ static_cast<uint8_t>(each)) * kFnvPrime;
  if (log_ != nullptr)
    *log_ << absl::StreamFormat("%9.3f %s\n", static_cast<double>(scheduler.now_us()) / 1000, line);
}

}  // namespace lamppost::kv::failover_sim
