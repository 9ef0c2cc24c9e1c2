// Converts stored collections to answers, and the elements of a LoadOperation to writes.
//
// A collection takes several reads, so each function needs a snapshot of the store. Pure and thread-safe.
#ifndef LAMPPOST_SERVICES_KV_SERVER_CODEC_COLLECTION_CODEC_H_
#define LAMPPOST_SERVICES_KV_SERVER_CODEC_COLLECTION_CODEC_H_

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "lamppost/kv/v1/kv_service.pb.h"
#include "lamppost/kv/v1/types.pb.h"
#include "services/kv/core/store/proposal.h"
#include "services/kv/core/value/version.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

// A collection as all answers except that of Get show it.
struct CollectionSummary {
  Value value;  // Has the fields of a map or set if they were requested and fit into one page.
  uint64_t size = 0;
  uint64_t element_bytes = 0;  // If requested: an estimate of the stored size of all elements.
  size_t read_bytes = 0;       // The work that the summary has taken.
};
struct SummaryParts {
  bool fields = false;
  bool element_bytes = false;
};
// Returns nothing if the collection is empty. Ignores its expiry. During a long recount, the size is the one
// that the writer of the header saw. amendments: those of the header.
absl::StatusOr<std::optional<CollectionSummary>> Summarize(const StoreReader& snapshot,
                                                           const std::string& key,
                                                           absl::string_view amendments, SummaryParts parts);
// Gives a header the size and the fields of its summary, or removes its value if the collection is empty. Has
// no effect on other versions.
absl::Status CompleteHeader(const StoreReader& snapshot, const std::string& key, SummaryParts parts,
                            Version* version);

// Sets `found`, and the page of the key's collection that the request selects. INVALID_ARGUMENT
// (PAGE_TOKEN_INVALID), FAILED_PRECONDITION (WRONG_TYPE), and the errors of a Transaction. REQUIRES: the
// key's version is a header.
absl::Status ReadCollection(const StoreReader& snapshot, const v1::GetRequest& request,
                            v1::GetResponse* response);

// Returns the Put that stands for a load in the checks and the fingerprint of a proposal.
Value DigestOf(const v1::LoadOperation& load);
// Lets the proposal write the loads of the request in the place of their Puts. INVALID_ARGUMENT:
// FIELDS_MISSING, FIELD_INVALID, VALUE_MISSING. FAILED_PRECONDITION: SHAPE_MISMATCH. REQUIRES: the proposal
// has one operation for each of the request.
absl::Status AddLoads(const v1::WriteRequest& request, const Limits& limits, Proposal* proposal);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_CODEC_COLLECTION_CODEC_H_
