// Errors with a machine-readable reason, as absl::Status. Pure. grpc_status.h converts them to google.rpc
// error details.
#ifndef LAMPPOST_SERVICES_COMMON_ERROR_H_
#define LAMPPOST_SERVICES_COMMON_ERROR_H_

#include <cstdint>
#include <map>
#include <optional>
#include <string>

#include "absl/status/status.h"
#include "absl/strings/string_view.h"

namespace lamppost {

// Creates an error with a message for people and a reason for programs (UPPER_SNAKE).
absl::Status MakeError(absl::StatusCode code, absl::string_view reason, absl::string_view message);
// As MakeError, with INVALID_ARGUMENT.
absl::Status InvalidInput(absl::string_view reason, absl::string_view message);

// As MakeError, for a temporary error: the caller should wait retry_delay_ms before it tries again.
absl::Status MakeRetryableError(absl::StatusCode code, absl::string_view reason, absl::string_view message,
                                int64_t retry_delay_ms);

// Returns the error with a value for programs attached. `key` is in lower_snake.
absl::Status WithMetadata(absl::Status status, absl::string_view key, absl::string_view value);

// Returns the error with another message.
absl::Status WithMessage(const absl::Status& status, absl::string_view message);

// The values that WithMetadata has attached, by key.
std::map<std::string, std::string> ErrorMetadata(const absl::Status& status);

// The reason passed to MakeError, or an empty string.
std::string ErrorReason(const absl::Status& status);

// The delay passed to MakeRetryableError, or nothing.
std::optional<int64_t> RetryDelayMs(const absl::Status& status);

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_COMMON_ERROR_H_
