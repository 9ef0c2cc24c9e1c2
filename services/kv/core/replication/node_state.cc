#include "services/kv/core/replication/node_state.h"

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/store/proposal.h"

namespace lamppost::kv {

const char* NameOf(NodeState state) {
  switch (state) {
    case NodeState::kServing:
      return "serving";
    case NodeState::kDecidingIncarnation:
      return "deciding";
    case NodeState::kFilling:
      return "filling";
    case NodeState::kNotAMember:
      return "not_a_member";
    case NodeState::kRemoved:
      return "removed";
    case NodeState::kCatchingUp:
      return "catching_up";
    case NodeState::kJoining:
      return "joining";
    case NodeState::kUnresponsive:
      return "unresponsive";
    case NodeState::kDiskFull:
    case NodeState::kDiskFullAndBehind:
      return "disk_full";
    case NodeState::kDamaged:
      return "damaged";
    case NodeState::kDuplicate:
      return "duplicate";
    case NodeState::kFilesDeleted:
      return "files_deleted";
  }
  return "";
}

absl::Status CheckState(NodeState state, Need need) {
  const auto fails_from = [need](Need least, absl::string_view reason, absl::string_view why) {
    if (need < least) return absl::OkStatus();
    const bool is_full = reason == reasons::kDiskFull;
    return MakeRetryableError(
        is_full ? absl::StatusCode::kResourceExhausted : absl::StatusCode::kUnavailable, reason,
        absl::StrCat("the node is not serving: ", why, "; retry, or use another node"), 250);
  };
  switch (state) {
    case NodeState::kServing:
      break;
    case NodeState::kDecidingIncarnation:
      return fails_from(Need::kKeys, reasons::kStarting, "it has just started and is contacting its peers");
    case NodeState::kFilling:
      return CheckReady(Readiness::kFilling);
    case NodeState::kNotAMember:
    case NodeState::kRemoved:
      return CheckReady(Readiness::kNotAMember);
    case NodeState::kCatchingUp:
      return fails_from(Need::kKeys, reasons::kStarting, "it is catching up with the writes of its peers");
    case NodeState::kJoining:
      return fails_from(Need::kHealth, reasons::kStarting, "it is not yet in sync with a primary");
    case NodeState::kUnresponsive:
      return fails_from(Need::kHealth, reasons::kStarting, "it is waiting for its disk or for a primary");
    case NodeState::kDiskFull:
      return fails_from(Need::kHealth, reasons::kDiskFull, "its disk is full");
    case NodeState::kDiskFullAndBehind:
      return fails_from(Need::kValues, reasons::kDiskFull,
                        "its disk is full, and it is missing writes of its peers");
    case NodeState::kDamaged:
      return fails_from(Need::kKeys, reasons::kFilling,
                        "its store is corrupt and must be copied from a peer");
    case NodeState::kDuplicate:
      return fails_from(Need::kValues, reasons::kDuplicateNodeId, "another process has its node id");
    case NodeState::kFilesDeleted:
      return fails_from(Need::kHealth, reasons::kFilesDeleted, "files of its store were deleted");
  }
  return absl::OkStatus();
}

}  // namespace lamppost::kv
