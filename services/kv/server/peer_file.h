// Two files in a data directory with the addresses of the node's peers, outside of the store.
//
// PEERS: a node without --peers knows its peers only from membership records, which a damaged store may have
// lost. The file then tells the node where to copy its data from.
//
// SENTINEL: the Sentinel port has to name the other node also if that has been down since this node's start.
#ifndef LAMPPOST_SERVICES_KV_SERVER_PEER_FILE_H_
#define LAMPPOST_SERVICES_KV_SERVER_PEER_FILE_H_

#include <string>
#include <vector>

#include "absl/status/status.h"
#include "services/common/address.h"
#include "services/kv/redis/session/pair_addresses.h"

namespace lamppost::kv {

// Returns `known`, and the other addresses in the file if it is readable.
std::vector<Address> ReadPeerFile(const std::string& directory, std::vector<Address> known = {});
// Returns no addresses unless the file is readable.
redis::PairAddresses ReadSentinelFile(const std::string& directory);

// Both replace the file in one step, unless it already has this content. UNAVAILABLE (STORAGE_FAILED).
absl::Status WritePeerFile(const std::string& directory, const std::vector<std::string>& addresses);
absl::Status WriteSentinelFile(const std::string& directory, const redis::PairAddresses& addresses);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_PEER_FILE_H_
