// For tests: reads a replicator's store and checks that its records agree.
#ifndef LAMPPOST_SERVICES_KV_CORE_TESTING_STORE_AUDIT_H_
#define LAMPPOST_SERVICES_KV_CORE_TESTING_STORE_AUDIT_H_

#include <map>
#include <string>

#include "services/kv/core/store/record.h"
#include "services/kv/core/value/version.h"
#include "services/storage/storage.h"

namespace lamppost::kv::testing {

// Whether a dump includes tombstones.
enum class Tombstones { kIncluded, kLeftOut };

// Returns all versions by key. The store must be readable.
std::map<std::string, Version> Dump(const StoreReader& store, Tombstones tombstones);

// Recomputes the indexes, the counts and the content hash from the versions and compares them with the stored
// ones. Returns the first difference, or an empty string.
std::string Audit(const StoreReader& store);

// Returns the dictionary for the records in a batch of a replicator, from the state in that batch.
Dictionary DictionaryOf(const WriteBatch& batch);

}  // namespace lamppost::kv::testing

#endif  // LAMPPOST_SERVICES_KV_CORE_TESTING_STORE_AUDIT_H_
