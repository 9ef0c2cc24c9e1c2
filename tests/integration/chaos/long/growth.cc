#include "tests/integration/chaos/long/growth.h"

#include <algorithm>
#include <cmath>

#include "absl/strings/str_format.h"

namespace lamppost::chaos {

void Growth::Add(absl::Duration since_begin, uint64_t bytes) {
  quarters_[std::min<int64_t>(3, 4 * since_begin / run_length_)].push_back(bytes);
}

double Growth::Median(int quarter) const {
  std::vector<uint64_t> samples = quarters_[quarter];
  std::sort(samples.begin(), samples.end());
  return samples.empty() ? 0 : static_cast<double>(samples[samples.size() / 2]);
}

double Growth::ChangePercent() const {
  return Median(2) == 0 ? INFINITY : 100 * (Median(3) - Median(2)) / Median(2);
}

bool Growth::IsSteady() const {
  return std::abs(ChangePercent()) <= kChangePercentMax;
}

std::string Growth::ToString() const {
  std::string text;
  for (int quarter = 0; quarter < 4; ++quarter)
    absl::StrAppendFormat(&text, "%7.1f", Mebibytes(Median(quarter)));
  return absl::StrFormat("%s MiB  %+.1f %%", text, ChangePercent());
}

double Mebibytes(double bytes) {
  return bytes / (1 << 20);
}

}  // namespace lamppost::chaos
