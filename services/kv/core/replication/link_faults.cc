#include "services/kv/core/replication/link_faults.h"

#include <iterator>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/replication/random.h"

namespace lamppost::kv {
namespace {

absl::Status Invalid(absl::string_view what) {
  return InvalidInput(reasons::kFaultInvalid, what);
}

}  // namespace

absl::Status CheckFault(const LinkFault& fault) {
  for (const double probability : {fault.drop, fault.duplicate, fault.reorder}) {
    // Written so that NaN fails, too.
    if (!(probability >= 0 && probability <= 1)) return Invalid("a probability must be between 0 and 1");
  }
  if (fault.delay_ms > LinkFault::kDelayMsMax || fault.jitter_ms > LinkFault::kDelayMsMax) {
    return Invalid(absl::StrCat("a delay must be at most ", LinkFault::kDelayMsMax / 1000, " s"));
  }
  if (fault.IsNone()) return Invalid("the fault has no effect");
  return absl::OkStatus();
}

uint64_t LinkFaults::Below(uint64_t bound) {
  const uint64_t number = SplitMix64(&random_);
  return bound == 0 ? 0 : number % bound;
}

bool LinkFaults::Occurs(double probability) {
  constexpr uint64_t kParts = 1'000'000'000;
  return probability > 0 && Below(kParts) < static_cast<uint64_t>(probability * kParts);
}

const std::map<std::string, LinkFault>& LinkFaults::At(uint64_t now_ms) {
  for (auto it = faults_.begin(); it != faults_.end();) {
    const bool is_over = it->second.until_ms != 0 && it->second.until_ms <= now_ms;
    it = is_over ? faults_.erase(it) : std::next(it);
  }
  return faults_;
}

Fate LinkFaults::Draw(const std::string& to, uint64_t now_ms) {
  Fate fate;
  const auto it = At(now_ms).find(to);
  if (it == faults_.end()) {
    fate.delays_ms.push_back(0);
    return fate;
  }
  const LinkFault& fault = it->second;
  if (fault.cut || Occurs(fault.drop)) return fate;
  const int copies = Occurs(fault.duplicate) ? 2 : 1;
  for (int copy = 0; copy < copies; ++copy) {
    uint64_t delay_ms = fault.delay_ms + (fault.jitter_ms == 0 ? 0 : Below(fault.jitter_ms + 1));
    if (Occurs(fault.reorder)) delay_ms += 1 + Below(kReorderMs);
    fate.delays_ms.push_back(delay_ms);
    fate.delayed |= delay_ms > 0;
  }
  return fate;
}

}  // namespace lamppost::kv
