#include "services/kv/core/value/map_value.h"

#include <algorithm>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/common/text.h"
#include "services/storage/coding.h"

namespace lamppost::kv {
namespace {

// Calls `visit` for each field. Returns false if the bytes are malformed.
template <typename Visit>
bool ForEachField(absl::string_view map_bytes, Visit visit) {
  Decoder decoder(map_bytes);
  while (!decoder.rest().empty()) {
    const absl::string_view name = decoder.StringView();
    const uint8_t kind = decoder.Byte();
    const absl::string_view bytes = decoder.StringView();
    if (!decoder.ok() || kind > static_cast<uint8_t>(Value::Kind::kData)) return false;
    visit(Field{name, bytes, static_cast<Value::Kind>(kind)});
  }
  return true;
}

}  // namespace

void AppendField(const Field& field, std::string* map_bytes) {
  PutString(field.name, map_bytes);
  map_bytes->push_back(static_cast<char>(field.kind));
  PutString(field.bytes, map_bytes);
}

Value MapOf(Value::Kind kind, std::vector<Field> fields) {
  std::stable_sort(fields.begin(), fields.end(),
                   [](const Field& a, const Field& b) { return a.name < b.name; });
  Value map{kind, ""};
  for (size_t i = 0; i < fields.size(); ++i) {
    if (i + 1 == fields.size() || fields[i + 1].name != fields[i].name) AppendField(fields[i], &map.bytes);
  }
  return map;
}

std::vector<Field> FieldsOf(absl::string_view map_bytes) {
  constexpr size_t kTypicalFields = 24;
  std::vector<Field> fields;
  fields.reserve(kTypicalFields);
  ForEachField(map_bytes, [&](const Field& field) { fields.push_back(field); });
  return fields;
}

bool IsWellFormed(const Value& value) {
  if (!HasFields(value.kind)) return value.kind == Value::Kind::kData || IsUtf8(value.bytes);
  bool is_valid = true;
  std::optional<absl::string_view> previous;
  const bool is_decoded = ForEachField(value.bytes, [&](const Field& field) {
    is_valid &= previous < field.name && IsUtf8(field.name);
    is_valid &= field.kind == Value::Kind::kData || IsUtf8(field.bytes);
    is_valid &= value.kind == Value::Kind::kMap || field == Field{field.name};
    previous = field.name;
  });
  return is_decoded && is_valid;
}

absl::string_view NameOf(Value::Kind kind) {
  constexpr absl::string_view kNames[] = {"text", "data", "map", "set", "list", "sorted set", "stream"};
  return kNames[static_cast<size_t>(kind)];
}

std::string ToString(const Value& value) {
  if (!HasFields(value.kind)) return value.bytes;
  std::string text;
  absl::string_view separator;
  for (const Field& field : FieldsOf(value.bytes)) {
    absl::StrAppend(&text, separator, field.name, value.kind == Value::Kind::kMap ? "=" : "", field.bytes);
    separator = ",";
  }
  return absl::StrCat("{", text, "}");
}

absl::Status WrongType(absl::string_view key, Value::Kind found, absl::string_view wanted) {
  return WithMetadata(
      MakeError(absl::StatusCode::kFailedPrecondition, reasons::kWrongType,
                absl::StrCat("key ", Printable(key), " holds ", IsCollection(found) ? "a " : "",
                             NameOf(found), ", not ", wanted, "; delete it, or use another key")),
      "key", std::string(key));
}

}  // namespace lamppost::kv
