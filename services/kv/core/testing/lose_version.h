// For tests: simulates corruption that no checksum detects. A version is lost together with its index entries
// and its part of the content hash, so that only a comparison with other nodes reveals the loss.
#ifndef LAMPPOST_SERVICES_KV_CORE_TESTING_LOSE_VERSION_H_
#define LAMPPOST_SERVICES_KV_CORE_TESTING_LOSE_VERSION_H_

#include <string>

#include "services/storage/storage.h"

namespace lamppost::kv::testing {

// Returns the changes that remove the key's version, which must exist. Commit them while no replicator has
// the store open.
WriteBatch LoseVersion(const StoreReader& store, const std::string& key);

}  // namespace lamppost::kv::testing

#endif  // LAMPPOST_SERVICES_KV_CORE_TESTING_LOSE_VERSION_H_
