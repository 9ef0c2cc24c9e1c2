#include "services/common/duration_proto.h"

#include <algorithm>

namespace lamppost {
namespace {

constexpr int64_t kDurationSecondsMax = 315'576'000'000;

google::protobuf::Duration DurationOfUnits(int64_t units, int64_t units_per_second) {
  google::protobuf::Duration duration;
  duration.set_seconds(std::clamp(units / units_per_second, -kDurationSecondsMax, kDurationSecondsMax));
  duration.set_nanos(static_cast<int32_t>(units % units_per_second * (1'000'000'000 / units_per_second)));
  return duration;
}

}  // namespace

google::protobuf::Duration DurationOfMs(int64_t ms) {
  return DurationOfUnits(ms, 1000);
}

google::protobuf::Duration DurationOfUs(int64_t us) {
  return DurationOfUnits(us, 1'000'000);
}

int64_t SignedMsOf(const google::protobuf::Duration& duration) {
  constexpr int64_t kNanosPerMs = 1'000'000;
  const int64_t nanos = duration.nanos();
  return std::clamp<int64_t>(duration.seconds(), -kDurationSecondsMax, kDurationSecondsMax) * 1000 +
         (nanos + (nanos < 0 ? 1 - kNanosPerMs : kNanosPerMs - 1)) / kNanosPerMs;
}

uint64_t MsOf(const google::protobuf::Duration& duration) {
  return static_cast<uint64_t>(std::max<int64_t>(0, SignedMsOf(duration)));
}

}  // namespace lamppost
