// The elements of a collection in a line of `dump` and `load`, and in the output of `get`. Pure.
//
// | "type"     | each of its "elements"       |
// | list       | VALUE                        |
// | set        | MEMBER                       |
// | map        | [FIELD, VALUE]               |
// | sorted set | [MEMBER, SCORE]              |
// | stream     | [ID, FIELD, VALUE, FIELD, …] |
//
// Each of these words is a string, or {"data": base64}. A stream also has its counters in "stream". Its
// consumer groups are further elements; see GroupEntry in stream_entry.h.
#ifndef LAMPPOST_CLIENTS_CLI_IO_ELEMENTS_JSON_H_
#define LAMPPOST_CLIENTS_CLI_IO_ELEMENTS_JSON_H_

#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/strings/string_view.h"
#include "clients/cli/io/json_output.h"
#include "lamppost/kv/v1/kv_service.pb.h"
#include "services/kv/core/value/group_element.h"

namespace lamppost::cli {

// Returns the name of a type for people and for the lines of `dump`, such as "sorted set".
std::string TypeName(kv::v1::ValueType type);
// The inverse of TypeName. Returns VALUE_TYPE_UNSPECIFIED for an unknown name.
kv::v1::ValueType TypeNamed(absl::string_view name);

// Returns a text if the bytes are UTF-8, and data otherwise.
kv::v1::Value TextOrData(absl::string_view bytes);
// Returns a string for a text, and {"data": base64} for data.
Json WordJson(const kv::v1::Value& value);
// The inverse of WordJson. Returns false for other JSON.
bool ParseWord(const Json& json, kv::v1::Value* value);

// Return the words of an element as in the table above, and their JSON.
std::vector<kv::v1::Value> ElementWords(kv::v1::ValueType type, const kv::v1::Element& element);
Json ElementJson(kv::v1::ValueType type, const kv::v1::Element& element);

void AddGroupElement(const kv::GroupElement& element, kv::v1::Elements* stream);

// Returns the whole line, with its key and its absolute expiry, but without a condition.
Json LoadJson(const kv::v1::LoadOperation& load);
// Parses "type", "elements" and "stream" of a line. INVALID_ARGUMENT describes the error.
absl::Status ParseElements(const Json& line, kv::v1::Elements* elements);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_IO_ELEMENTS_JSON_H_
