// The format of stored_state inputs, and the store that they change.
#ifndef LAMPPOST_TESTS_FUZZ_STORED_CHANGES_H_
#define LAMPPOST_TESTS_FUZZ_STORED_CHANGES_H_

#include <cstdint>
#include <iterator>
#include <memory>

#include "services/storage/storage.h"
#include "services/storage/testing/memory_storage.h"

namespace lamppost::fuzz {

// A change begins with a byte: the index of its space, plus kRemoval if it removes the key.
constexpr kv::Space kSpaces[] = {kv::Space::kMeta,     kv::Space::kData,       kv::Space::kLog,
                                 kv::Space::kRequests, kv::Space::kTombstones, kv::Space::kExpiries,
                                 kv::Space::kIndex};
constexpr uint8_t kSpaceCount = std::size(kSpaces);
constexpr uint8_t kRemoval = 0x80;

// Returns these spaces of the store of a replicator with the options ReplicatorDriver::WithPeers. It contains
// a key, a set, a tombstone, a known member and a request id.
std::unique_ptr<kv::MemoryStorage> SoundStore();

}  // namespace lamppost::fuzz

#endif  // LAMPPOST_TESTS_FUZZ_STORED_CHANGES_H_
