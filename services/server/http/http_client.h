// A minimal HTTP client.
#ifndef LAMPPOST_SERVICES_SERVER_HTTP_HTTP_CLIENT_H_
#define LAMPPOST_SERVICES_SERVER_HTTP_HTTP_CLIENT_H_

#include <cstdint>
#include <string>

#include "absl/status/statusor.h"

namespace lamppost {

// Fetches a page of at most 8 MiB over plain HTTP and returns its body. Blocks until the name is resolved,
// and then for at most timeout_ms. UNAVAILABLE unless the status is 200. Thread-safe.
absl::StatusOr<std::string> HttpGet(const std::string& host, int port, const std::string& path,
                                    int64_t timeout_ms);

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_HTTP_HTTP_CLIENT_H_
