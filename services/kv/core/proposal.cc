#include "services/kv/core/proposal.h"

#include <algorithm>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/common/text.h"
#include "services/kv/core/version_vector.h"

namespace lamppost::kv {

bool Proposal::ReadsKeys() const {
  return transact || std::any_of(operations.begin(), operations.end(),
                                 [](const Operation& operation) { return operation.ReadsKey(); });
}

absl::Status CheckReady(Readiness readiness) {
  const auto unready = [](absl::string_view reason, absl::string_view why, int64_t retry_delay_ms) {
    return MakeRetryableError(absl::StatusCode::kUnavailable, reason,
                              absl::StrCat("the node is not ready: ", why), retry_delay_ms);
  };
  switch (readiness) {
    case Readiness::kReady:
      break;
    case Readiness::kStarting:
      return unready(reasons::kStarting, "it has no data and is asking its peers; retry, or use another node",
                     250);
    case Readiness::kFilling:
      return unready(reasons::kRefilling, "it is copying its data from a peer; retry, or use another node",
                     250);
    case Readiness::kNotAMember:
      return unready(reasons::kNotAMember,
                     "it is no member of its peers' cluster; use another node, or 'member add'", 1000);
  }
  return absl::OkStatus();
}

absl::Status CheckSession(const Proposal& proposal, const VersionVector& version_vector) {
  if (MayServe(version_vector, proposal.session) || !proposal.ReadsKeys()) return absl::OkStatus();
  return MakeRetryableError(
      absl::StatusCode::kUnavailable, reasons::kSessionAhead,
      "cannot read the key for this write yet: this node is behind the session; retry, or use another node",
      100);
}

absl::Status CheckCondition(const Operation& operation, const Version* visible) {
  const auto failed = [&](absl::string_view why) {
    return WithMetadata(
        MakeError(absl::StatusCode::kFailedPrecondition, reasons::kConditionFailed,
                  absl::StrCat("the condition does not hold: key ", Printable(operation.key), " ", why)),
        "key", operation.key);
  };
  const auto& [kind, wanted] = operation.condition;
  if (kind == WriteCondition::Kind::kNone) return absl::OkStatus();
  if (kind == WriteCondition::Kind::kAbsent) return visible == nullptr ? absl::OkStatus() : failed("exists");
  if (visible == nullptr) return failed("does not exist");
  if (kind == WriteCondition::Kind::kPresent) return absl::OkStatus();
  Timestamp present = visible->timestamp;
  constexpr uint64_t kRandomHalf = 0xFFFFFFFF;
  if ((wanted.origin.incarnation & kRandomHalf) == 0) present.origin.incarnation &= ~kRandomHalf;
  if (present == wanted) return absl::OkStatus();
  return failed(absl::StrCat("has the version ", ToString(present), "; read it again"));
}

}  // namespace lamppost::kv
