// Short texts: UTF-8, durations, terminal output, and values.
#include <google/protobuf/wrappers.pb.h>

#include <sstream>
#include <string>

#include "clients/cli/io/text_output.h"
#include "clients/cli/keys/key_commands.h"
#include "services/common/text.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/value/limits.h"
#include "tests/fuzz/fuzz.h"

namespace lamppost::fuzz {
namespace {

// Compares the result with protobuf's own check, because accepted text must be sendable.
void CheckUtf8(absl::string_view text) {
  google::protobuf::BytesValue bytes;
  bytes.set_value(std::string(text));
  const bool is_valid = google::protobuf::StringValue().ParseFromString(bytes.SerializeAsString());
  FUZZ_CHECK(IsUtf8(text) == is_valid, "IsUtf8 and protobuf disagree");
  if (kv::CheckKey(text).ok()) FUZZ_CHECK(is_valid, "accepted a key that is not valid UTF-8");
}

void CheckDuration(absl::string_view text) {
  const absl::StatusOr<int64_t> duration_ms = cli::ParseDurationMs(text);
  if (!duration_ms.ok()) return;
  FUZZ_CHECK(*duration_ms >= 1 && *duration_ms <= cli::kDurationMsMax, "accepted a duration out of range");
  const absl::StatusOr<int64_t> again = cli::ParseDurationMs(std::to_string(*duration_ms) + "ms");
  FUZZ_CHECK(again.ok() && *again == *duration_ms, "a duration changed when it was written in milliseconds");
  cli::FormatDurationMs(*duration_ms);
}

// Checks that no control characters reach a terminal.
void CheckPrintable(absl::string_view text) {
  const std::string line = Printable(text);
  FUZZ_CHECK(IsUtf8(line), "Printable returned text that is not valid UTF-8");
  for (const char byte : line) {
    FUZZ_CHECK(static_cast<unsigned char>(byte) >= 0x20 && byte != 0x7f,
               "Printable returned a control character");
  }
  FUZZ_CHECK(Printable(line) == line, "Printable changed printable text");
  FUZZ_CHECK(cli::DisplayWidth(line) <= line.size(), "the display width exceeds the number of bytes");
}

void CheckValue(absl::string_view text) {
  // Skips @FILE, which would read files of this machine.
  const bool is_file = text.size() >= 2 && text[0] == '@' && text[1] != '@';
  if (is_file) return;
  std::istringstream in{std::string(text)};
  for (const cli::ValueKind kind : {cli::ValueKind::kText, cli::ValueKind::kData}) {
    const auto value = cli::ReadValueArgument(std::string(text), kind, &in);
    if (value.ok() && value->has_text())
      FUZZ_CHECK(IsUtf8(value->text()), "accepted a text value that is not valid UTF-8");
    FUZZ_CHECK(value.ok() || kind == cli::ValueKind::kText || text == "@", "rejected a data value");
  }
}

}  // namespace
}  // namespace lamppost::fuzz

FUZZ_TARGET(text) {
  const absl::string_view text = lamppost::fuzz::BytesOf(data, size);
  lamppost::fuzz::CheckUtf8(text);
  lamppost::fuzz::CheckDuration(text);
  lamppost::fuzz::CheckPrintable(text);
  lamppost::fuzz::CheckValue(text);
}
