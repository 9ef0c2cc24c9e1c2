// Builds the answer to AdminService.Explain: why a key has its value, and whether all members have it.
#ifndef LAMPPOST_SERVICES_KV_SERVER_ADMIN_EXPLAIN_H_
#define LAMPPOST_SERVICES_KV_SERVER_ADMIN_EXPLAIN_H_

#include "absl/status/status.h"
#include "lamppost/kv/v1/admin_service.pb.h"
#include "lamppost/kv/v1/conflicts.pb.h"
#include "lamppost/kv/v1/types.pb.h"
#include "services/kv/core/replication/replicator_view.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

// The maximum number of conflicts in an ExplainResponse.
constexpr int kRivalsMax = 20;

// Fills in the stored parts of an ExplainResponse: the key's version, its arrival and its conflicts.
// INVALID_ARGUMENT as for CheckPublicKey, DATA_LOSS. Thread-safe.
absl::Status ExplainStored(const Store& store, const v1::ExplainRequest& request,
                           v1::ExplainResponse* response);

// Fills in which members lack the version that ExplainStored has found. Driver thread only.
void ExplainStability(const ReplicatorView& replicator, v1::ExplainResponse* response);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_ADMIN_EXPLAIN_H_
