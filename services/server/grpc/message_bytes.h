// Parses and serialises messages. gRPC's own functions cannot explain errors and are not deterministic.
// Thread-safe.
#ifndef LAMPPOST_SERVICES_SERVER_GRPC_MESSAGE_BYTES_H_
#define LAMPPOST_SERVICES_SERVER_GRPC_MESSAGE_BYTES_H_

#include <google/protobuf/message_lite.h>
#include <grpcpp/support/byte_buffer.h>

#include "absl/status/status.h"

namespace lamppost {

// Maximum nesting depth of messages. Protobuf's usual limit is 100. Parsing a little deeper lets the server
// itself report messages that are too deep.
inline constexpr int kMessageDepthMax = 400;

// Parses the bytes without consuming them. INVALID_ARGUMENT (REQUEST_UNREADABLE): they are not a message of
// this type, or contain a string that is not UTF-8.
absl::Status ParseMessage(const grpc::ByteBuffer& bytes, google::protobuf::MessageLite* message);

// Deterministic: equal messages have equal bytes, even if they contain maps.
grpc::ByteBuffer MessageBytes(const google::protobuf::MessageLite& message);

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_GRPC_MESSAGE_BYTES_H_
