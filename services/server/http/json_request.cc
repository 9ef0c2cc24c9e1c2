// Only a mistake or a rare form (message_writer.h) reaches the translator of Protocol Buffers. That of
// version 3.21 is not safe for text from outside, so it receives only a checked part:
//
// | input                     | cost in the library                      | here                           |
// | nested arrays             | quadratic, without a limit of depth      | the parser limits the depth    |
// | many mistakes             | describes each one, and continues        | the parser limits the values   |
// | many members of a Struct  | quadratic if the names collide in a hash | TakeStructs translates them    |
// | many entries of a map     | the same                                 | CheckMembers limits them       |
// | single quotes, bare names | accepted, and would evade these limits   | a strict parser reads the text |
#include "services/server/http/json_request.h"

#include <google/protobuf/struct.pb.h>

#include <nlohmann/json.hpp>
#include <optional>
#include <utility>

#include "absl/status/status.h"
#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/json_text.h"
#include "services/common/reasons.h"
#include "services/common/repeated_member.h"
#include "services/server/json/message_writer.h"
#include "services/server/json/struct_wire.h"
#include "services/server/json/wire.h"

namespace lamppost {
namespace {

// Not ordered_json, which searches the members of an object one by one.
using SortedJson = nlohmann::json;

// Applies the limits before nlohmann's parser allocates anything. The result is arbitrary from the first
// syntax error on, where that parser stops.
absl::Status CheckShape(absl::string_view text) {
  size_t depth = 0;
  size_t values = 0;
  bool is_in_string = false;
  for (size_t i = 0; i < text.size(); ++i) {
    const char c = text[i];
    // The parser would take it for the end of the text.
    if (c == '\0') return absl::InvalidArgumentError("it contains a NUL byte");
    if (c == '"') {
      is_in_string = !is_in_string;
    } else if (is_in_string) {
      if (c == '\\') ++i;
    } else if (c == '[' || c == '{') {
      ++depth;
      ++values;
    } else if (c == ']' || c == '}') {
      if (depth > 0) --depth;
    } else if (c == ',') {
      ++values;
    }
    if (depth > kRequestJsonDepthMax) {
      return absl::InvalidArgumentError(
          absl::StrCat("it is nested more than ", kRequestJsonDepthMax, " levels deep"));
    }
  }
  if (values <= kRequestJsonValuesMax) return absl::OkStatus();
  return absl::InvalidArgumentError(absl::StrCat("it has more than ", kRequestJsonValuesMax, " values"));
}

// Describes the mistake in a text that ParseJsonText has refused.
absl::Status DescribeMistake(absl::string_view text) {
  if (absl::Status shape = CheckShape(text); !shape.ok()) return shape;
  try {
    const SortedJson unexpected = SortedJson::parse(text.begin(), text.end());
  } catch (const SortedJson::exception& error) {
    const absl::string_view message = error.what();  // "[json.exception.parse_error.101] parse error at …"
    return absl::InvalidArgumentError(message.substr(message.find(' ') + 1));
  }
  return absl::InvalidArgumentError("it is not JSON");
}

// REQUIRES: the parser has limited the depth.
absl::Status CheckMembers(const SortedJson& json) {
  constexpr size_t kMembersMax = 1000;
  if (!json.is_structured()) return absl::OkStatus();
  if (json.is_object() && json.size() > kMembersMax) {
    return absl::InvalidArgumentError(absl::StrCat("an object has more than ", kMembersMax,
                                                   " members; send the fields of a map in several updates"));
  }
  for (const SortedJson& element : json) {
    if (absl::Status status = CheckMembers(element); !status.ok()) return status;
  }
  return absl::OkStatus();
}

// Removes the fields of the type Struct from the request, and returns them in the wire format. Requests have
// no Struct below their top level.
absl::StatusOr<std::string> TakeStructs(const google::protobuf::Descriptor& type, ParsedJson* request) {
  WireWriter taken;
  for (int i = 0; i < type.field_count(); ++i) {
    const google::protobuf::FieldDescriptor& field = *type.field(i);
    if (field.message_type() != google::protobuf::Struct::descriptor()) continue;
    for (const std::string& name : {std::string(field.json_name()), std::string(field.name())}) {
      const auto member = request->value.find(name);
      if (member == request->value.end() || member->is_null()) continue;
      if (!member->is_object()) return absl::InvalidArgumentError(absl::StrCat(name, " must be an object"));
      if (request->inexact_members.contains(name)) {
        return InvalidInput(reasons::kParamsInvalid,
                            absl::StrCat(name,
                                         ": a whole number exceeds 2^53 and would be rounded, because "
                                         "numbers are doubles; send it as text"));
      }
      const WireWriter::Nested nested = taken.Begin(field.number());
      WriteStruct(*member, &taken);
      taken.End(nested);
      request->value.erase(member);
    }
  }
  return std::move(taken).Finish();
}

}  // namespace

absl::StatusOr<ParsedJson> ParseRequestObject(absl::string_view text) {
  std::optional<ParsedJson> parsed = ParseJsonText(text, {kRequestJsonDepthMax, kRequestJsonValuesMax});
  if (!parsed) return DescribeMistake(text);
  if (!parsed->value.is_object()) return absl::InvalidArgumentError("it must be an object");
  if (parsed->repeats_member) return CheckMembersDiffer<SortedJson>(text);
  return *std::move(parsed);
}

absl::StatusOr<std::string> RequestFromJson(ParsedJson request, const google::protobuf::Descriptor& type,
                                            google::protobuf::util::TypeResolver* types,
                                            const google::protobuf::util::JsonParseOptions& options) {
  absl::StatusOr<std::string> structs = TakeStructs(type, &request);
  if (!structs.ok()) return structs;
  if (absl::Status members = CheckMembers(request.value); !members.ok()) return members;
  std::optional<std::string> bytes = OrdinaryMessageBytes(request.value, type);
  if (!bytes) {
    if (absl::Status forms = CheckRareForms(request.value, type); !forms.ok()) return forms;
    const auto status =
        google::protobuf::util::JsonToBinaryString(types, absl::StrCat(kTypeUrlPrefix, "/", type.full_name()),
                                                   request.value.dump(), &bytes.emplace(), options);
    if (!status.ok()) return absl::InvalidArgumentError(std::string(status.message()));
  }
  bytes->append(*structs);  // The fields of a message can have any order.
  return *std::move(bytes);
}

}  // namespace lamppost
