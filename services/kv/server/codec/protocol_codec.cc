#include "services/kv/server/codec/protocol_codec.h"

#include "services/common/error.h"
#include "services/common/reasons.h"

namespace lamppost::kv {

void ToProto(const ProtocolVersion& version, internal::v1::ProtocolVersion* message) {
  message->set_current(version.current);
  message->set_oldest(version.oldest);
}

ProtocolVersion FromProto(const internal::v1::ProtocolVersion& message) {
  return {message.current(), message.oldest()};
}

absl::Status CheckProtocol(const internal::v1::ProtocolVersion& of_caller) {
  if (kProtocolVersion.WorksWith(FromProto(of_caller))) return absl::OkStatus();
  return MakeError(
      absl::StatusCode::kFailedPrecondition, reasons::kProtocolMismatch,
      absl::StrCat("the node rejects the call: it uses protocol ", ToWord(kProtocolVersion),
                   ", but the caller uses ", ToWord(FromProto(of_caller)), "; use the same release"));
}

}  // namespace lamppost::kv
