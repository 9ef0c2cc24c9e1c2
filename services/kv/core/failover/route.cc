#include "services/kv/core/failover/route.h"

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/reasons.h"

namespace lamppost::kv {

absl::Status NoPrimary(absl::string_view why) {
  constexpr int64_t kRetryDelayMs = 100;
  return MakeRetryableError(absl::StatusCode::kUnavailable, reasons::kNoPrimary,
                            absl::StrCat(why, "; retry, or use the other node"), kRetryDelayMs);
}

absl::Status PrimaryLost(absl::string_view why) {
  return MakeError(absl::StatusCode::kUnavailable, reasons::kPrimaryLost,
                   absl::StrCat("the primary was lost during the call: ", why,
                                "; a write may have taken effect, so retry it with the same request id"));
}

}  // namespace lamppost::kv
