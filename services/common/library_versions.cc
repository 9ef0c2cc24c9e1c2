#include "services/common/library_versions.h"

#include <grpcpp/grpcpp.h>
#include <openssl/crypto.h>

#include "absl/strings/str_format.h"
#include "rocksdb/version.h"
#include "services/common/version.h"

namespace lamppost {

// RocksDB's version comes from its header, so that the lamppost command does not have to load the library.
std::string VersionWithLibraries(absl::string_view program) {
  return absl::StrFormat("%s %s\ngRPC %s, RocksDB %d.%d.%d, OpenSSL %s", program, kVersion, grpc::Version(),
                         ROCKSDB_MAJOR, ROCKSDB_MINOR, ROCKSDB_PATCH,
                         OpenSSL_version(OPENSSL_VERSION_STRING));
}

}  // namespace lamppost
