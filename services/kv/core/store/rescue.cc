#include "services/kv/core/store/rescue.h"

#include "services/kv/core/value/element.h"

namespace lamppost::kv {

// Timestamps cannot decide: a write after the damage may have a lower one, because its node never saw the
// rescued version. The first row that applies decides:
//
// | the node                                                        | verdict   |
// | covers the version, or holds one that knew it                   | kKnown    |
// | holds a lower version that the damaged store had applied        | kLacked   |
// | holds none, and has collected only tombstones that it had, too  | kLacked   |
// | any other                                                       | kDoubtful |
RescueVerdict JudgeRescued(absl::string_view key, const Version& rescued, const VersionVector& applied,
                           const DataState& node, const Version* held) {
  if (node.version_vector.Covers(rescued.timestamp) || (held != nullptr && held->Knew(rescued.timestamp)))
    return RescueVerdict::kKnown;
  const VersionVector known = RaisedBy(rescued, applied);
  const bool is_latest = held == nullptr
                             ? GcWatermarkFor(key, node).IsCoveredBy(known)
                             : held->timestamp < rescued.timestamp && known.Covers(held->timestamp);
  return is_latest ? RescueVerdict::kLacked : RescueVerdict::kDoubtful;
}

}  // namespace lamppost::kv
