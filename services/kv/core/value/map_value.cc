#include "services/kv/core/value/map_value.h"

#include <algorithm>
#include <functional>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/common/text.h"
#include "services/kv/core/value/increments.h"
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

// Returns the size of a field after a change that does not delete it. old: null if the field is new.
absl::StatusOr<size_t> SizeAfter(const std::string& key, const Field* old, const FieldChange& change) {
  if (change.value) return Field{change.name, change.value->bytes}.Size();
  const Value value = old == nullptr ? Value{Value::Kind::kText, "0"} : old->ToValue();
  Increments increments;
  increments.start = IntegerOf(value);
  constexpr size_t kShownNameBytesMax = 100;
  const std::string place =
      absl::StrCat("field ", Printable(change.name.substr(0, kShownNameBytesMax)), " of ", key);
  if (absl::Status status = CheckIncrement(place, &value, increments, *change.delta); !status.ok())
    return status;
  return Field{change.name, absl::StrCat(*increments.start + *change.delta)}.Size();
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

size_t SizeOfMap(absl::string_view map_bytes) {
  size_t bytes = 0;
  ForEachField(map_bytes, [&](const Field& field) { bytes += field.Size(); });
  return bytes;
}

const Field* FindField(absl::Span<const Field> fields, absl::string_view name) {
  const auto at = std::partition_point(fields.begin(), fields.end(),
                                       [&](const Field& field) { return field.name < name; });
  return at != fields.end() && at->name == name ? &*at : nullptr;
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
  constexpr absl::string_view kNames[] = {"text", "data", "map", "set"};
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

absl::StatusOr<MapEffect> CheckMapChange(const std::string& key, const Value* visible,
                                         const MapChange& change) {
  if (visible != nullptr && visible->kind != change.kind)
    return WrongType(key, visible->kind, absl::StrCat("a ", NameOf(change.kind)));
  const std::vector<Field> fields = FieldsOf(visible == nullptr ? absl::string_view() : visible->bytes);
  MapEffect effect;
  size_t bytes = 0;
  for (const Field& field : fields) bytes += field.Size();
  for (const FieldChange& field : change.fields) {
    const Field* const old = FindField(fields, field.name);
    if (old != nullptr) bytes -= old->Size();
    effect.changes_fields |= old != nullptr || !field.IsDeletion();
    if (field.IsDeletion()) {
      effect.removed += old != nullptr ? 1 : 0;
      continue;
    }
    const absl::StatusOr<size_t> size = SizeAfter(key, old, field);
    if (!size.ok()) return size.status();
    bytes += *size;
    effect.added += old == nullptr ? 1 : 0;
  }
  // Even a write that keeps the size could double it, together with a concurrent one.
  if (std::all_of(change.fields.begin(), change.fields.end(), std::mem_fn(&FieldChange::IsDeletion)))
    return effect;
  if (absl::Status status = CheckMapBytes(bytes); !status.ok()) return status;
  return effect;
}

absl::Status CheckMapBytes(size_t bytes) {
  if (bytes <= kMapBytesMax) return absl::OkStatus();
  return InvalidInput(reasons::kMapTooLarge,
                      absl::StrCat("the map or set would have ", bytes, " bytes, counting ",
                                   Field::kOverheadBytes, " more for each field, but at most ", kMapBytesMax,
                                   " are allowed; remove fields, or spread them over several keys"));
}

absl::Status WrongType(absl::string_view key, Value::Kind found, absl::string_view wanted) {
  return WithMetadata(
      MakeError(absl::StatusCode::kFailedPrecondition, reasons::kWrongType,
                absl::StrCat("key ", Printable(key), " holds ", HasFields(found) ? "a " : "", NameOf(found),
                             ", not ", wanted, "; delete it, or use another key")),
      "key", std::string(key));
}

}  // namespace lamppost::kv
