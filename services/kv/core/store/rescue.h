// Decides which versions of a damaged store can be written to its cluster again.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_RESCUE_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_RESCUE_H_

#include "services/kv/core/store/record.h"
#include "services/kv/core/value/version.h"

namespace lamppost::kv {

enum class RescueVerdict {
  kKnown,     // The node has the version, or has replaced or deleted it.
  kLacked,    // Writing it undoes no write and no deletion that the node has received.
  kDoubtful,  // The node lacks the version, but the key may have been written or deleted since.
};

// rescued: a key's latest version in the damaged store. applied: that store's version vector, or any lower
// one. node: the state of a ready node. held: that node's version of the key, or null.
RescueVerdict JudgeRescued(absl::string_view key, const Version& rescued, const VersionVector& applied,
                           const DataState& node, const Version* held);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_RESCUE_H_
