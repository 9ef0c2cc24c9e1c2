#include "clients/cli/io/version_text.h"

#include <optional>

#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/time/time.h"
#include "clients/cli/io/json_output.h"
#include "services/clock/clock.h"
#include "services/common/clock_proto.h"
#include "services/common/text.h"

namespace lamppost::cli {
namespace {

bool ParseCounter(absl::string_view text, uint64_t* counter) {
  if (absl::SimpleAtoi(text, counter)) return true;
  absl::Time time;
  if (!absl::ParseTime(absl::RFC3339_full, text, &time, nullptr)) return false;
  *counter = static_cast<uint64_t>(absl::ToUnixMicros(time));
  return IsHybridCounter(*counter);
}

std::optional<Timestamp> ParseVersionText(absl::string_view text) {
  const size_t at = text.find('@');
  const size_t dot = text.rfind('.');
  if (dot == absl::string_view::npos || dot < at) return std::nullopt;
  uint64_t counter = 0;
  uint32_t number = 0;
  if (!ParseCounter(text.substr(0, at), &counter) || !absl::SimpleAtoi(text.substr(dot + 1), &number))
    return std::nullopt;
  return Timestamp{counter, {std::string(text.substr(at + 1, dot - at - 1)), uint64_t{number} << 32}};
}

std::optional<Timestamp> ParseVersionJson(absl::string_view text) {
  absl::StatusOr<Json> object = ParseJson(text);
  if (!object.ok()) return std::nullopt;
  // Protobuf's JSON, which curl and grpcurl print, has the counter as a string.
  if (Json& counter = (*object)["counter"]; counter.is_number_unsigned()) counter = counter.dump();
  const auto member = [&object](const char* name) {
    return (*object)[name].is_string() ? (*object)[name].get<std::string>() : "";
  };
  Timestamp version{0, {member("node_id"), 0}};
  if (!absl::SimpleAtoi(member("counter"), &version.counter)) return std::nullopt;
  if (!absl::SimpleAtoi(member("incarnation"), &version.origin.incarnation)) return std::nullopt;
  return version;
}

}  // namespace

std::string VersionText(const clock::v1::Timestamp& version) {
  return Printable(ToString(FromProto(version)));
}

std::string ReadableCounter(uint64_t counter) {
  if (!IsHybridCounter(counter)) return absl::StrCat(counter);
  return absl::FormatTime("%Y-%m-%dT%H:%M:%E6SZ", absl::FromUnixMicros(static_cast<int64_t>(counter)),
                          absl::UTCTimeZone());
}

std::string ReadableVersion(const clock::v1::Timestamp& version) {
  return absl::StrCat(ReadableCounter(version.counter()), "@",
                      Printable(ToString(FromProto(version).origin)));
}

absl::StatusOr<clock::v1::Timestamp> ParseVersion(absl::string_view text) {
  const std::optional<Timestamp> parsed =
      absl::StartsWith(text, "{") ? ParseVersionJson(text) : ParseVersionText(text);
  if (!parsed || !parsed->origin.IsSet() || !IsUtf8(text)) {
    return absl::InvalidArgumentError(
        absl::StrCat("'", Printable(text),
                     "' is not a version: write it as 17@A.1, or copy \"version\" from get -o json"));
  }
  clock::v1::Timestamp version;
  ToProto(*parsed, &version);
  return version;
}

}  // namespace lamppost::cli
