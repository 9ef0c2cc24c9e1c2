// The errors that a client receives: code, message, google.rpc details, and the clock in the trailers.
#include <map>
#include <string>

#include "clients/cpp/retry.h"
#include "services/common/error.h"
#include "services/common/grpc_status.h"
#include "services/common/text.h"
#include "tests/fuzz/fuzz.h"

namespace lamppost::fuzz {
namespace {

void CheckError(const absl::Status& status) {
  const std::string reason = ErrorReason(status);
  FUZZ_CHECK(reason.size() <= kErrorReasonBytesMax && IsUtf8(reason),
             "a reason is too long or not valid UTF-8");
  const auto delay_ms = RetryDelayMs(status);
  FUZZ_CHECK(!delay_ms || (*delay_ms >= 0 && *delay_ms <= kRetryDelayMsMax), "a retry delay is out of range");
  for (const client::CallKind kind : {client::CallKind::kRead, client::CallKind::kRepeatableWrite}) {
    const client::Effect effect = client::EffectOf(kind, client::Reach::kSent, status);
    FUZZ_CHECK(
        effect != client::Effect::kDone || reason == "REPLICAS_PENDING" || reason == "RESULT_UNAVAILABLE",
        "an error that does not prove the write has the effect kDone");
    FUZZ_CHECK(client::OutcomeOf(status, effect) != client::Outcome::kDone, "an error has the outcome kDone");
  }
}

// Checks that a server can forward the error with the same code, reason and retry delay.
void CheckForwarded(const absl::Status& status) {
  const grpc::Status sent = ToGrpcStatus(status);
  FUZZ_CHECK(!sent.ok(), "an error was forwarded as a success");
  FUZZ_CHECK(sent.error_message().size() <= kErrorMessageBytesMax, "a forwarded error message is too long");
  FUZZ_CHECK(IsUtf8(sent.error_message()), "a forwarded error message is not valid UTF-8");
  const absl::Status got = FromGrpcStatus(sent);
  FUZZ_CHECK(got.code() == status.code(), "a forwarded error has another code");
  FUZZ_CHECK(RetryDelayMs(got) == RetryDelayMs(status), "a forwarded error has another retry delay");
  const std::string reason = ErrorReason(status);
  FUZZ_CHECK(reason.empty() || ErrorReason(got) == reason, "a forwarded error has another reason");
}

}  // namespace
}  // namespace lamppost::fuzz

FUZZ_TARGET(grpc_status) {
  using namespace lamppost;
  fuzz::Input input(fuzz::BytesOf(data, size));
  // All known codes, unknown ones, and -1.
  const auto code = static_cast<grpc::StatusCode>(input.Byte() % 33 - 1);
  const std::string message(input.Frame());
  const std::string details(input.Frame());
  const absl::Status status = FromGrpcStatus(grpc::Status(code, message, details));
  FUZZ_CHECK(status.ok() == (code == grpc::StatusCode::OK),
             "an error became a success, or a success became an error");
  if (!status.ok()) {
    fuzz::CheckError(status);
    fuzz::CheckForwarded(status);
  }
  std::multimap<grpc::string_ref, grpc::string_ref> trailers;
  while (!input.empty()) {
    const absl::string_view value = input.Frame();
    trailers.emplace(kClockMetadataKey, grpc::string_ref(value.data(), value.size()));
  }
  const auto clock = HighestClock(trailers);
  FUZZ_CHECK(!clock || !trailers.empty(), "found a clock without trailers");
}
