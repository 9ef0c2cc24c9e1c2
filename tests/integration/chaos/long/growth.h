// Decides whether a quantity, such as the memory of a node, has levelled off during a run.
//
// It compares the medians of the last two quarters. The first half is left for caches and tables to fill.
// Medians ignore the peaks of compactions.
//
// Not thread-safe.
#ifndef LAMPPOST_TESTS_INTEGRATION_CHAOS_LONG_GROWTH_H_
#define LAMPPOST_TESTS_INTEGRATION_CHAOS_LONG_GROWTH_H_

#include <array>
#include <cstdint>
#include <string>
#include <vector>

#include "absl/time/time.h"

namespace lamppost::chaos {

inline constexpr int kChangePercentMax = 25;

class Growth {
 public:
  explicit Growth(absl::Duration run_length) : run_length_(run_length) {}

  // Records a sample. Samples after the planned end belong to the last quarter.
  void Add(absl::Duration since_begin, uint64_t bytes);

  // Whether the last two quarters have samples, and the last median is within kChangePercentMax of the third.
  bool IsSteady() const;
  // For example "40.0  48.0  50.0  51.0 MiB  +2.0 %".
  std::string ToString() const;

 private:
  // Returns 0 for a quarter without samples.
  double Median(int quarter) const;
  double ChangePercent() const;

  absl::Duration run_length_;
  std::array<std::vector<uint64_t>, 4> quarters_;
};

double Mebibytes(double bytes);

}  // namespace lamppost::chaos

#endif  // LAMPPOST_TESTS_INTEGRATION_CHAOS_LONG_GROWTH_H_
