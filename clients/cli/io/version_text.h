// Converts the versions of keys to text for people, and back. Pure.
#ifndef LAMPPOST_CLIENTS_CLI_VERSION_TEXT_H_
#define LAMPPOST_CLIENTS_CLI_VERSION_TEXT_H_

#include <cstdint>
#include <string>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "lamppost/clock/v1/clock.pb.h"

namespace lamppost::cli {

// Returns "17@A.2", with any kind of clock.
std::string VersionText(const clock::v1::Timestamp& version);

// Returns "17", or for the counter of a hybrid clock its exact time: "2027-01-15T08:00:00.000017Z".
std::string ReadableCounter(uint64_t counter);
// As VersionText, with a ReadableCounter.
std::string ReadableVersion(const clock::v1::Timestamp& version);

// Parses a version in any form that the command prints: VersionText, ReadableVersion or JSON. The
// first two omit the random half of the incarnation, which is then 0. INVALID_ARGUMENT for other texts.
absl::StatusOr<clock::v1::Timestamp> ParseVersion(absl::string_view text);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_VERSION_TEXT_H_
