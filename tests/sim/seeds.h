// Runs many seeds on several threads. All simulators use it.
#ifndef LAMPPOST_TESTS_SIM_SEEDS_H_
#define LAMPPOST_TESTS_SIM_SEEDS_H_

#include <chrono>
#include <cstddef>
#include <cstdint>
#include <mutex>
#include <thread>
#include <vector>

namespace lamppost::sim {

struct Seeds {
  uint64_t first_seed = 1;
  uint64_t seeds = 1000;
  uint64_t stride = 1;             // From one seed to the next.
  uint64_t limit_ms = UINT64_MAX;  // No seed begins after this time.
  size_t threads = 1;
};

// Calls play(seed) for each seed, and on_played(seed, result) after it, in any order but never concurrently.
// Once on_played has returned false, no further seed begins. Returns the elapsed time in milliseconds.
template <typename PlayOne, typename OnPlayed>
uint64_t RunSeeds(const Seeds& seeds, PlayOne play, OnPlayed on_played) {
  const auto start = std::chrono::steady_clock::now();
  const auto elapsed_ms = [start] {
    const auto elapsed = std::chrono::steady_clock::now() - start;
    return static_cast<uint64_t>(std::chrono::duration_cast<std::chrono::milliseconds>(elapsed).count());
  };
  std::mutex mutex;  // Guards the variables below, and on_played.
  uint64_t begun = 0;
  bool ended = false;
  const auto work = [&] {
    std::unique_lock<std::mutex> lock(mutex);
    while (!ended && begun < seeds.seeds && elapsed_ms() < seeds.limit_ms) {
      const uint64_t seed = seeds.first_seed + seeds.stride * begun++;
      lock.unlock();
      const auto played = play(seed);
      lock.lock();
      if (!on_played(seed, played)) ended = true;
    }
  };
  std::vector<std::thread> threads;
  for (size_t i = 1; i < seeds.threads; ++i) threads.emplace_back(work);
  work();
  for (std::thread& thread : threads) thread.join();
  return elapsed_ms();
}

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_SEEDS_H_
