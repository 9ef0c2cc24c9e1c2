// Request ids for writes to the store. With an id, a node applies a retried write once.
#ifndef LAMPPOST_CLIENTS_CPP_REQUEST_ID_H_
#define LAMPPOST_CLIENTS_CPP_REQUEST_ID_H_

#include <string>

#include "absl/strings/string_view.h"

namespace lamppost::client {

// Returns 32 hexadecimal digits from the operating system's generator, unique for each write. Thread-safe.
std::string MintRequestId();

// Returns the request id with a suffix that stands for the node (host:port), so that a caller who repeats the
// write with this id reaches the same node.
std::string RequestIdAt(absl::string_view request_id, absl::string_view node);
// Returns the request id without the suffix of RequestIdAt, or unchanged if it has none.
absl::string_view WithoutNode(absl::string_view request_id);

}  // namespace lamppost::client

#endif  // LAMPPOST_CLIENTS_CPP_REQUEST_ID_H_
