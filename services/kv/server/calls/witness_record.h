// The key and the value in which a witness keeps the record of a pair (core/failover/witness.h), and the
// calls that a witness serves.
//
// Pure and thread-safe.
#ifndef LAMPPOST_SERVICES_KV_SERVER_CALLS_WITNESS_RECORD_H_
#define LAMPPOST_SERVICES_KV_SERVER_CALLS_WITNESS_RECORD_H_

#include <optional>
#include <string>

#include "absl/status/status.h"
#include "absl/strings/string_view.h"
#include "lamppost/kv/v1/kv_service.pb.h"

namespace lamppost::kv {

// The id of the cluster follows, as in ClusterId::ToHex, or the rest of a RegistrationKey (witness_link.h).
inline constexpr absl::string_view kWitnessKeyPrefix = "lamppost/witness/";

// Returns nothing unless the key is that of a pair's record.
std::optional<std::string> ClusterIdOfRecord(absl::string_view key);

// Whether the value is a short text that is fit for the log and for INFO.
bool IsWitnessRecord(const v1::Value& value);
// Whether the request is a conditional write of a record.
bool IsWitnessWrite(const v1::PutRequest& request);

// Whether a witness serves the call: it writes a record as a node does, or it can read nothing but records. A
// Scan of all keys does not qualify, because a client would take its result for the pair's data.
inline bool WitnessServes(const v1::PutRequest& request) {
  return IsWitnessWrite(request);
}
bool WitnessServes(const v1::GetRequest& request);
bool WitnessServes(const v1::ScanRequest& request);
bool WitnessServes(const v1::WatchRequest& request);
inline bool WitnessServes(const google::protobuf::MessageLite&) {
  return false;
}

// UNAVAILABLE (NODE_IS_WITNESS), on which clients go on to their next address.
absl::Status NodeIsWitness();

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_CALLS_WITNESS_RECORD_H_
