// The text of --version.
#ifndef LAMPPOST_SERVICES_COMMON_LIBRARY_VERSIONS_H_
#define LAMPPOST_SERVICES_COMMON_LIBRARY_VERSIONS_H_

#include <string>

#include "absl/strings/string_view.h"

namespace lamppost {

// Returns two lines, without a final line break:
//
//   lamppost-kv 1.2.0
//   gRPC 1.83.1, RocksDB 11.8.1, OpenSSL 3.6.5
std::string VersionWithLibraries(absl::string_view program);

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_COMMON_LIBRARY_VERSIONS_H_
