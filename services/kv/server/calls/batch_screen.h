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

#include "absl/status/status.h"

namespace lamppost::kv {

// A request of at most this size is cheap enough to parse, so it passes unread.
inline constexpr size_t kUnscreenedBytesMax = size_t{256} << 10;

// Counts the entries of a serialised request of this type. INVALID_ARGUMENT (BATCH_TOO_LARGE): it has more
// than kOperationsMax operations, or names more than kNamesMax fields, members and elements. A malformed
// request passes, so that the parser reports it.
absl::Status ScreenBatch(const google::protobuf::Descriptor* type, const grpc::ByteBuffer& request);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_CALLS_BATCH_SCREEN_H_
