// Converts messages to the JSON in docs/reference/cli.md, and parses JSON input. Pure.
//
// Administrative commands print protobuf's JSON, and the other commands a shorter form. In both, counts,
// sizes and Lamport counters are numbers, because they stay below 2^53. Integers that can exceed it are
// strings.
#ifndef LAMPPOST_CLIENTS_CLI_JSON_OUTPUT_H_
#define LAMPPOST_CLIENTS_CLI_JSON_OUTPUT_H_

#include <nlohmann/json.hpp>
#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "absl/time/time.h"
#include "google/protobuf/timestamp.pb.h"
#include "lamppost/kv/v1/kv_service.pb.h"

namespace lamppost::cli {

// Members keep their order.
using Json = nlohmann::ordered_json;

// Parses JSON input. INVALID_ARGUMENT names the cause: an encoding other than UTF-8, half of a surrogate
// pair, a repeated member, or the position of a syntax error. Ignores a byte-order mark.
absl::StatusOr<Json> ParseJson(absl::string_view text);

// Returns the JSON on one line, without a newline. Bytes that are not UTF-8 become U+FFFD.
std::string Line(const Json& json);
// Returns JSON on one line, or on several with an indentation. Also escapes DEL and C1 control characters.
std::string TerminalJson(const Json& json, int indent = -1);

// Returns protobuf's JSON of the message, with the field names of the proto and with default values. Prints
// each uint64 except an incarnation as a number, which protobuf's parsers accept, too. Sorts the members by
// name, because their order differs between versions of the library. INTERNAL (BAD_ANSWER) if the message has
// no JSON form, for example because of a time after the year 9999.
absl::StatusOr<Json> MessageJson(const google::protobuf::Message& message);
// Returns one of several answers: the members of `source`, followed by those of the response or by "error".
Json AnswerJson(Json source, const absl::Status& status, const google::protobuf::Message& response);

// Returns a text such as "2027-01-31T12:00:00.5Z", which absl::ParseTime can parse with RFC3339_full.
std::string TimeText(const google::protobuf::Timestamp& time);
absl::Time TimeOf(const google::protobuf::Timestamp& time);
// Returns a text such as "2s" or "0.030s", as protobuf's JSON has it for a Duration.
std::string DurationText(uint64_t ms);
Json TimestampJson(const clock::v1::Timestamp& timestamp);
// Returns a set as an array of its members, and a map as an object, both in bytewise order. The value of a
// field is a text, or {"data": base64}. For a collection without its elements, returns {"type", "size"}.
Json FieldsJson(const kv::v1::Value& value);
// Adds "value" with a text, "data" with base64, or "map", "set" or "collection" with FieldsJson. Adds nothing
// for an unset value.
void AddValue(const kv::v1::Value& value, Json* object);

// {"code", "reason", "message"}
Json ErrorJson(const absl::Status& status);
// {"key", the value as for AddValue, "version", and "expires_at" if the key expires}
Json EntryJson(const kv::v1::KeyValue& entry);

// Parses a line of `write`, as described in docs/reference/cli.md: a put, an increment, a deletion, elements,
// or a change of the expiry, of a map or of a set, with an optional condition.
//
// INVALID_ARGUMENT describes the error. Rejects unknown members, which may be misspelt, but ignores the
// additional members that `get`, `scan` and `watch` print.
absl::StatusOr<kv::v1::WriteOperation> ParseOperationLine(absl::string_view line);

// Parses a line of `load`: as ParseOperationLine, but rejects deletions.
absl::StatusOr<kv::v1::WriteOperation> ParseEntryLine(absl::string_view line);

// Creates the error for an invalid line. Its reason is that of `cause`, such as KEY_EMPTY, or else BAD_LINE.
absl::Status BadLine(const absl::Status& cause, absl::string_view message);

// Returns a line of `dump`, with its newline. It contains key, value and expiry, but not the version.
std::string EntryLine(const kv::v1::KeyValue& entry);
std::string EntryLine(const std::string& key, const kv::v1::Value& value);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_JSON_OUTPUT_H_
