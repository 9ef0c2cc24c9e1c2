// The file PEERS in a data directory: the addresses of the node's peers, outside of the store.
//
// A node without --peers knows its peers only from membership records, which a damaged store may have
// lost. The file then tells the node where to copy its data from.
#ifndef LAMPPOST_SERVICES_KV_SERVER_PEER_FILE_H_
#define LAMPPOST_SERVICES_KV_SERVER_PEER_FILE_H_

#include <string>
#include <vector>

#include "absl/status/status.h"
#include "services/common/address.h"

namespace lamppost::kv {

// Returns `known`, and the other addresses in the file if it is readable.
std::vector<Address> ReadPeerFile(const std::string& directory, std::vector<Address> known = {});

// Replaces the file in one step. UNAVAILABLE (STORAGE_FAILED).
absl::Status WritePeerFile(const std::string& directory, const std::vector<std::string>& addresses);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_PEER_FILE_H_
