#include "services/kv/core/replication/rescue.h"

#include <iterator>

#include "absl/algorithm/container.h"
#include "services/common/error.h"
#include "services/common/reasons.h"

namespace lamppost::kv {

absl::Status RescueBuffer::Add(RescuePart part, uint64_t now_ms) {
  if (part.number == 0) {
    Clear();
    id_ = part.id;
  }
  if (part.id != id_ || part.number != parts_) {
    return MakeError(
        absl::StatusCode::kAborted, reasons::kRescueInterrupted,
        "cannot go on with the rescue: the node has dropped its beginning, because of a restart, "
        "a long pause or another rescue; run the command again");
  }
  ++parts_;
  added_ms_ = now_ms;
  absl::c_move(part.writes.versions, std::back_inserter(writes_.versions));
  absl::c_move(part.writes.rewrites, std::back_inserter(writes_.rewrites));
  writes_.memory_bytes += part.writes.memory_bytes;
  return absl::OkStatus();
}

}  // namespace lamppost::kv
