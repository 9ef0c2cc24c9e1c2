// Plans the write with which a client resolves entries of the conflict ledger.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_RESOLUTION_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_RESOLUTION_H_

#include <cstddef>
#include <cstdint>

#include "absl/status/statusor.h"
#include "services/kv/core/replication/ledger.h"
#include "services/kv/core/store/proposal.h"
#include "services/kv/core/store/table.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {

struct PlannedResolution {
  Proposal proposal;
  size_t conflicts = 0;
  bool has_more = false;  // Further selected conflicts are open.
};

// Plans the write for a proposal that has a ResolutionRequest. The write's causal context includes both
// versions of each conflict, even if these versions have not arrived on this node.
//
// A restored element gets its old name again, so in a list or stream it returns to its old position. Several
// losers of one element, or of one counter, are first combined into one value. A request for a prefix, or for
// all elements of a key, skips the conflicts whose key or element no longer has the winner's value; these
// conflicts stay open.
//
// NOT_FOUND (CONFLICT_UNKNOWN): no such open entry can be resolved. UNAVAILABLE (SESSION_AHEAD): this node is
// behind the client's session, so the entry may still arrive. FAILED_PRECONDITION (CONFLICT_AMBIGUOUS): a key
// has losers that exclude each other, and the request does not select one. FAILED_PRECONDITION (WRONG_TYPE):
// a request for one key writes an element, but the key now has another type.
absl::StatusOr<PlannedResolution> PlanResolution(const Proposal& request, const Ledger& ledger, Table* table,
                                                 const VersionVector& version_vector, uint64_t now_unix_ms);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_RESOLUTION_H_
