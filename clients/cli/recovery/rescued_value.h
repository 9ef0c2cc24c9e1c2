// Turns the stored versions of a key into its whole value, as `load` writes it.
//
// Pure and thread-safe.
#ifndef LAMPPOST_CLIENTS_CLI_RECOVERY_RESCUED_VALUE_H_
#define LAMPPOST_CLIENTS_CLI_RECOVERY_RESCUED_VALUE_H_

#include <cstdint>
#include <string>
#include <vector>

#include "clients/cli/io/json_output.h"
#include "clients/cli/recovery/readable_store.h"
#include "lamppost/kv/v1/kv_service.pb.h"

namespace lamppost::cli {

// Returns a put, a load that replaces a collection, or a deletion if the key has no value at this time.
// version: that of the key, or null. elements: includes those of the key.
kv::v1::WriteOperation WholeValueOf(const std::string& key, const kv::Version* version,
                                    const Versions& elements, uint64_t now_unix_ms);
// The same if `versions` also has the version of the key.
kv::v1::WriteOperation WholeValueOf(const std::string& key, const Versions& versions, uint64_t now_unix_ms);

// Returns operations that have the same effect in this order, and that each fit into a batch.
std::vector<kv::v1::WriteOperation> SplitWholeValue(kv::v1::WriteOperation value);

// Returns the line of a put or a load, and null for a deletion.
Json WholeValueJson(const kv::v1::WriteOperation& value);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_RECOVERY_RESCUED_VALUE_H_
