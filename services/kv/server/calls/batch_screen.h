// Rejects an oversized batch before it is parsed or forwarded.
//
// A parsed request takes many times its size in memory: 400,000 small operations have 10 MB, and take over
// 100 MB as objects. The ConnectionGuard would then close the connection that has sent them. If that is a
// connection of the replica's Proxy, the calls of other clients would fail, too.
//
// Thread-safe.
#ifndef LAMPPOST_SERVICES_KV_SERVER_CALLS_BATCH_SCREEN_H_
#define LAMPPOST_SERVICES_KV_SERVER_CALLS_BATCH_SCREEN_H_

#include <google/protobuf/descriptor.h>
#include <grpcpp/support/byte_buffer.h>

#include <cstddef>
#include <cstdint>

#include "absl/status/status.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {

class BatchScreen {
 public:
  // A request of at most this size is cheap enough to parse, so it passes unread.
  static constexpr size_t kUnscreenedBytesMax = size_t{256} << 10;

  // memory_bytes_max: as in ReplicatorOptions.
  explicit BatchScreen(uint64_t memory_bytes_max = 0)
      : command_bytes_max_(memory_bytes_max == 0 ? UINT64_MAX : CommandBytesMax(memory_bytes_max)) {}

  // Counts the entries of a serialised request of this type. INVALID_ARGUMENT (BATCH_TOO_LARGE): it has more
  // than kOperationsMax operations, its updates and loads have more than kNamesMax names, or its Puts have
  // more fields and members than fit into the memory of a command. A malformed request passes, so that the
  // parser reports it.
  absl::Status Check(const google::protobuf::Descriptor* type, const grpc::ByteBuffer& request) const;

 private:
  uint64_t command_bytes_max_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_CALLS_BATCH_SCREEN_H_
