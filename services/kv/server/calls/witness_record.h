// The key and the value in which a witness keeps the record of a cluster; see core/failover/witness.h.
//
// Pure and thread-safe.
#ifndef LAMPPOST_SERVICES_KV_SERVER_CALLS_WITNESS_RECORD_H_
#define LAMPPOST_SERVICES_KV_SERVER_CALLS_WITNESS_RECORD_H_

#include "absl/strings/string_view.h"
#include "lamppost/kv/v1/kv_service.pb.h"

namespace lamppost::kv {

// The id of the cluster follows, as in ClusterId::ToHex.
inline constexpr absl::string_view kWitnessKeyPrefix = "lamppost/witness/";

// Whether the value is a short text that is fit for the log and for INFO.
bool IsWitnessRecord(const v1::Value& value);
// Whether the request is a conditional write of a record.
bool IsWitnessWrite(const v1::PutRequest& request);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_CALLS_WITNESS_RECORD_H_
