// Prepares a data directory for tests that damage its tables.
#ifndef LAMPPOST_TESTS_INTEGRATION_TESTING_COMPACT_STORE_H_
#define LAMPPOST_TESTS_INTEGRATION_TESTING_COMPACT_STORE_H_

#include <string>

#include "absl/status/status.h"

namespace lamppost::testing {

// Compacts the store of a stopped node into one table. RocksDB then starts no compaction for a while, which
// would replace the table or find the damage.
absl::Status CompactStore(const std::string& directory);

}  // namespace lamppost::testing

#endif  // LAMPPOST_TESTS_INTEGRATION_TESTING_COMPACT_STORE_H_
