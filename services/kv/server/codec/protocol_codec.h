// Converts the protocol version of internal messages, and finds their unknown enum values. Pure.
#ifndef LAMPPOST_SERVICES_KV_SERVER_CODEC_PROTOCOL_CODEC_H_
#define LAMPPOST_SERVICES_KV_SERVER_CODEC_PROTOCOL_CODEC_H_

#include <string>

#include "absl/status/status.h"
#include "absl/strings/str_cat.h"
#include "google/protobuf/descriptor.h"
#include "google/protobuf/generated_enum_reflection.h"
#include "lamppost/kv/internal/v1/protocol_version.pb.h"
#include "services/kv/core/value/protocol_version.h"

namespace lamppost::kv {

void ToProto(const ProtocolVersion& version, internal::v1::ProtocolVersion* message);
ProtocolVersion FromProto(const internal::v1::ProtocolVersion& message);
// FAILED_PRECONDITION (PROTOCOL_MISMATCH) unless this node works with a caller of that version.
absl::Status CheckProtocol(const internal::v1::ProtocolVersion& of_caller);

// Returns a text for Dialect::unknown_value, such as "FailoverRole 7".
template <typename Enum>
std::string NameUnknown(Enum value) {
  return absl::StrCat(google::protobuf::GetEnumDescriptor<Enum>()->name(), " ", static_cast<int>(value));
}

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_CODEC_PROTOCOL_CODEC_H_
