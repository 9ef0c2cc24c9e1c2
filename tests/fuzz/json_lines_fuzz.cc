// The file that `lamppost load` reads: its lines, and the JSON in each line.
#include <sstream>
#include <string>

#include "absl/strings/strip.h"
#include "clients/cli/io/files.h"
#include "clients/cli/io/json_output.h"
#include "google/protobuf/util/message_differencer.h"
#include "services/common/text.h"
#include "tests/fuzz/fuzz.h"

namespace lamppost::cli {
namespace {

// Checks that `load` reads the same entry from the lines that `dump` and `scan` print for it.
void CheckEntry(absl::string_view line) {
  const absl::StatusOr<kv::v1::WriteOperation> operation = ParseEntryLine(line);
  if (!operation.ok() || !operation->has_put()) return;
  const kv::v1::PutOperation* const put = &operation->put();
  FUZZ_CHECK(IsUtf8(put->key()), "accepted a key that is not valid UTF-8");
  FUZZ_CHECK(put->value().kind_case() != kv::v1::Value::KIND_NOT_SET, "accepted a line without a value");
  kv::v1::KeyValue entry;  // Without the expiry.
  entry.set_key(put->key());
  *entry.mutable_value() = put->value();
  const std::string dumped = EntryLine(entry);
  FUZZ_CHECK(!dumped.empty() && dumped.find('\n') == dumped.size() - 1,
             "an entry was not written as one line");
  kv::v1::PutOperation lasting = *put;
  lasting.clear_condition();
  lasting.clear_ttl();
  lasting.clear_expires_at();
  for (const std::string& written : {dumped, Line(EntryJson(entry))}) {
    const absl::StatusOr<kv::v1::WriteOperation> again = ParseEntryLine(absl::StripSuffix(written, "\n"));
    FUZZ_CHECK(again.ok(), "a written line cannot be parsed");
    FUZZ_CHECK(google::protobuf::util::MessageDifferencer::Equals(again->put(), lasting),
               "an entry changed after writing and parsing");
  }
}

void CheckOperation(absl::string_view line) {
  const absl::StatusOr<kv::v1::WriteOperation> operation = ParseOperationLine(line);
  if (!operation.ok()) return;
  FUZZ_CHECK(operation->kind_case() != kv::v1::WriteOperation::KIND_NOT_SET, "accepted an empty operation");
}

// Checks that the reader returns exactly the lines of the input.
void CheckLines(absl::string_view bytes) {
  constexpr size_t kBytesMax = 200;
  std::istringstream in{std::string(bytes)};
  LineReader reader(&in, kBytesMax);
  absl::string_view rest = bytes;
  absl::string_view line;
  while (true) {
    const absl::StatusOr<bool> more = reader.Next(&line);
    const size_t end = rest.find('\n');
    const absl::string_view expected = absl::StripSuffix(rest.substr(0, end), "\r");
    if (!more.ok()) {
      FUZZ_CHECK(expected.size() > kBytesMax, "rejected a line that is not too long");
      return;
    }
    FUZZ_CHECK(*more == !rest.empty(), "the reader returned too many or too few lines");
    if (!*more) break;
    FUZZ_CHECK(line == expected, "the reader returned a wrong line");
    CheckEntry(line);
    CheckOperation(line);
    rest = end == absl::string_view::npos ? absl::string_view() : rest.substr(end + 1);
    FUZZ_CHECK(reader.bytes_read() == bytes.size() - rest.size(),
               "the reader reported a wrong number of bytes");
  }
}

}  // namespace
}  // namespace lamppost::cli

FUZZ_TARGET(json_lines) {
  const absl::string_view bytes = lamppost::fuzz::BytesOf(data, size);
  lamppost::cli::CheckEntry(bytes);
  lamppost::cli::CheckLines(bytes);
}
