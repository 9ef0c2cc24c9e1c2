// For tests that drive the Replicator of a RawNode directly, bypassing the RawNode's logic.
#ifndef LAMPPOST_SERVICES_KV_CORE_TESTING_NODE_INTERNALS_H_
#define LAMPPOST_SERVICES_KV_CORE_TESTING_NODE_INTERNALS_H_

#include "services/kv/core/node/raw_node.h"

namespace lamppost::kv::testing {

struct NodeInternals {
  static Replicator* ReplicatorOf(RawNode* node) { return node->replicator_.get(); }
};

}  // namespace lamppost::kv::testing

#endif  // LAMPPOST_SERVICES_KV_CORE_TESTING_NODE_INTERNALS_H_
