// The file PEERS in a data directory: the addresses of the node's peers, outside of the store.
//
// A node without --peers knows its peers only from membership records, and a damaged table can contain these
// records. The file then tells the node where to copy its data from.
#ifndef LAMPPOST_SERVICES_KV_SERVER_PEER_FILE_H_
#define LAMPPOST_SERVICES_KV_SERVER_PEER_FILE_H_

#include <string>
#include <vector>

#include "absl/status/status.h"
#include "services/common/address.h"

namespace lamppost::kv {

// Returns no address if the file is missing or unreadable.
std::vector<Address> ReadPeerFile(const std::string& directory);

// Replaces the file in one step. Does not wait for the disk, because a node writes the file at every start.
// UNAVAILABLE (STORAGE_FAILED).
absl::Status WritePeerFile(const std::string& directory, const std::vector<std::string>& addresses);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_PEER_FILE_H_
