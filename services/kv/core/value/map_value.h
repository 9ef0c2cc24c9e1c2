// A map or a set as gRPC clients send and receive it, and the changes that they make to its fields.
//
// Value::bytes holds the fields in ascending order of their names. A set is a map whose values are empty
// texts. The store never holds this form, but one version for each field; see element.h.
//
// Pure and thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_VALUE_MAP_VALUE_H_
#define LAMPPOST_SERVICES_KV_CORE_VALUE_MAP_VALUE_H_

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/strings/string_view.h"
#include "absl/types/span.h"
#include "services/kv/core/value/version.h"

namespace lamppost::kv {

// Points into the bytes of a map.
struct Field {
  absl::string_view name;
  absl::string_view bytes = {};
  Value::Kind kind = Value::Kind::kText;  // Text or data.

  Value ToValue() const { return {kind, std::string(bytes)}; }
  friend bool operator==(const Field&, const Field&) = default;
};

// Appends a field to an encoded map. REQUIRES: its name sorts after all names in `map_bytes`.
void AppendField(const Field& field, std::string* map_bytes);
// Builds a map or set from fields in any order. Of several fields with the same name, the last one wins.
Value MapOf(Value::Kind kind, std::vector<Field> fields);
// Returns the fields in ascending order. Stops at malformed bytes.
std::vector<Field> FieldsOf(absl::string_view map_bytes);

// Whether the value can be presented to clients: texts and names are UTF-8, and a map can be decoded.
bool IsWellFormed(const Value& value);
// Returns "text", "data", "map", "set", "list", "sorted set" or "stream".
absl::string_view NameOf(Value::Kind kind);
// For people and tests: a map as "{a=1,b=2}", a set as "{a,b}", and other values as they are.
std::string ToString(const Value& value);

// Sets, increments or deletes one field. Adding a member to a set is setting it to the empty text.
struct FieldChange {
  std::string name;
  std::optional<Value> value = {};
  std::optional<int64_t> delta = {};  // If both are unset, the change deletes the field.

  bool IsDeletion() const { return !value && !delta; }
  friend bool operator==(const FieldChange&, const FieldChange&) = default;
};
// Changes of one key.
struct MapChange {
  Value::Kind kind = Value::Kind::kMap;  // A map or a set.
  std::vector<FieldChange> fields;       // Ascending and distinct.
};

// The effect of a MapChange on the value that the executing node has.
struct MapEffect {
  size_t added = 0;
  size_t removed = 0;
  std::optional<int64_t> sum = {};  // The new value of the change's first field, if the change increments it.
};

// Returns FAILED_PRECONDITION (WRONG_TYPE). wanted: such as "a map".
absl::Status WrongType(absl::string_view key, Value::Kind found, absl::string_view wanted);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_VALUE_MAP_VALUE_H_
