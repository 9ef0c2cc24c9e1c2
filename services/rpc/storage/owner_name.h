// Names server processes for RequestStore::owner.
#ifndef LAMPPOST_SERVICES_RPC_STORAGE_OWNER_NAME_H_
#define LAMPPOST_SERVICES_RPC_STORAGE_OWNER_NAME_H_

#include <string>

namespace lamppost::rpc {

// Returns a unique name for a server process: 32 random hexadecimal digits. Thread-safe.
std::string MakeOwnerName();

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_STORAGE_OWNER_NAME_H_
