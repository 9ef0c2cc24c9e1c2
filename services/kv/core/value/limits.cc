#include "services/kv/core/value/limits.h"

#include <algorithm>

#include "absl/container/flat_hash_set.h"
#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/common/text.h"
#include "services/kv/core/value/databases.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {
namespace {

absl::Status CheckName(absl::string_view name, size_t bytes_max, absl::string_view what,
                       absl::string_view reason) {
  if (IsName(name, bytes_max)) return absl::OkStatus();
  return InvalidInput(reason,
                      absl::StrCat("a ", what, " is 1 to ", bytes_max, " characters of A-Z a-z 0-9 . _ -"));
}

absl::Status CheckBytes(Value::Kind kind, absl::string_view bytes, size_t bytes_max) {
  if (bytes.size() > bytes_max) {
    return InvalidInput(reasons::kValueTooLarge,
                        absl::StrCat("the value has ", bytes.size(), " bytes, more than the allowed ",
                                     bytes_max, "; see --value-bytes-max"));
  }
  if (kind == Value::Kind::kText && !IsUtf8(bytes))
    return InvalidInput(reasons::kValueNotUtf8, "a text value is not UTF-8; send it as data");
  return absl::OkStatus();
}

absl::Status FieldsMissing() {
  return InvalidInput(reasons::kFieldsMissing,
                      "no field or member is given; name at least one, or delete the key");
}

absl::Status CheckFieldChanges(const MapChange& change, size_t value_bytes_max) {
  if (change.fields.empty()) return FieldsMissing();
  const std::string* previous = nullptr;
  for (const FieldChange& field : change.fields) {
    if (previous != nullptr && *previous >= field.name)
      return InvalidInput(reasons::kFieldInvalid, "a write can change each field or member only once");
    previous = &field.name;
    if (!IsUtf8(field.name)) return InvalidInput(reasons::kFieldInvalid, "the name of a field is not UTF-8");
    if (!field.value) continue;
    if (IsCollection(field.value->kind))
      return InvalidInput(reasons::kFieldInvalid, "a field holds text or data; maps cannot be nested");
    if (absl::Status status = CheckValue(*field.value, value_bytes_max); !status.ok()) return status;
  }
  return absl::OkStatus();
}

}  // namespace

size_t ContentBytesOf(const Operation& operation) {
  if (const auto* put = operation.As<action::Put>()) return put->value.bytes.size();
  if (const auto* increment = operation.As<action::IncrementElement>()) return increment->result.bytes.size();
  const auto* change = operation.As<action::ChangeFields>();
  if (change == nullptr) return 0;
  size_t bytes = 0;
  for (const FieldChange& field : change->map.fields)
    bytes += field.name.size() + (field.value ? field.value->bytes.size() : 0);
  return bytes;
}

absl::Status CheckValue(const Value& value, size_t bytes_max) {
  if (!HasFields(value.kind)) return CheckBytes(value.kind, value.bytes, bytes_max);
  if (value.bytes.empty()) return FieldsMissing();
  for (const Field& field : FieldsOf(value.bytes)) {
    if (absl::Status status = CheckBytes(field.kind, field.bytes, bytes_max); !status.ok()) return status;
  }
  if (!IsWellFormed(value)) return InvalidInput(reasons::kFieldInvalid, "the name of a field is not UTF-8");
  return absl::OkStatus();
}

absl::Status CheckContentOf(const Operation& operation, size_t value_bytes_max) {
  if (const auto* change = operation.As<action::ChangeFields>())
    return CheckFieldChanges(change->map, value_bytes_max);
  const std::optional<ElementKey> element = ParseElementKey(operation.key);
  if (element && !operation.Is<action::Delete>()) {
    const absl::Status status = CheckBytes(Value::Kind::kData, element->name, value_bytes_max);
    if (!status.ok()) return status;
  }
  const auto* put = operation.As<action::Put>();
  return put != nullptr ? CheckValue(put->value, value_bytes_max) : absl::OkStatus();
}

bool IsKeyTooLong(absl::string_view key) {
  if (key.size() <= kKeyBytesMax) return false;
  if (key.size() > 4 * kKeyBytesMax) return true;  // Too long even with escapes, which take 3 bytes each.
  const std::optional<DatabaseKey> parsed = ParseStoredKey(key);
  return !parsed || parsed->name.size() > kKeyBytesMax;
}

absl::Status CheckKey(absl::string_view key) {
  if (key.empty()) return InvalidInput(reasons::kKeyEmpty, "the key is empty");
  if (IsKeyTooLong(key)) {
    return InvalidInput(reasons::kKeyTooLong, absl::StrCat("the key has ", key.size(),
                                                           " bytes, more than the allowed ", kKeyBytesMax));
  }
  if (key.find('\0') != absl::string_view::npos)
    return InvalidInput(reasons::kKeyHasNul, "the key contains a NUL byte");
  if (!IsUtf8(key)) return InvalidInput(reasons::kKeyNotUtf8, "the key is not UTF-8");
  return absl::OkStatus();
}

bool IsSystemKey(absl::string_view key) {
  return !key.empty() && key[0] == '\0';
}

bool IsClientKey(absl::string_view key) {
  return !IsSystemKey(key) && !IsElementKey(key);
}

bool IsInternalKey(absl::string_view key) {
  return IsSystemKey(key) || OwnerOf(key) == kScriptsKey;
}

absl::Status CheckPublicKey(absl::string_view key) {
  if (absl::Status status = CheckKey(key); !status.ok() || !IsInternalKey(key)) return status;
  return InvalidInput(
      reasons::kKeyReserved,
      absl::StrCat("the key ", key, " is reserved for the scripts of Redis clients; use another key"));
}

absl::Status CheckStoredKey(absl::string_view key) {
  if (const std::optional<ElementKey> element = ParseElementKey(key)) {
    const bool is_valid = !HasFields(element->kind) || IsUtf8(element->name);
    return is_valid ? CheckKey(element->key) : InvalidInput(reasons::kKeyInvalid, "a field is not UTF-8");
  }
  if (!IsSystemKey(key)) return CheckKey(key);
  const absl::string_view name = key.substr(1);
  if (!name.empty() && key.size() <= kKeyBytesMax &&
      std::all_of(name.begin(), name.end(), absl::ascii_isprint))
    return absl::OkStatus();
  return InvalidInput(reasons::kKeyInvalid, "the key begins with a NUL byte, but is not a valid system key");
}

absl::Status CheckOperations(const std::vector<Operation>& operations, const Limits& limits) {
  const size_t count = operations.size();
  if (count == 0) return InvalidInput(reasons::kBatchEmpty, "the batch is empty");
  if (count > kOperationsMax) {
    return InvalidInput(
        reasons::kBatchTooLarge,
        absl::StrCat("the batch has ", count, " operations, more than the allowed ", kOperationsMax));
  }
  size_t bytes = 0;
  absl::flat_hash_set<absl::string_view> keys;
  for (const Operation& operation : operations) {
    if (absl::Status status = CheckKey(operation.key); !status.ok()) return status;
    if (!keys.insert(operation.key).second) {
      return InvalidInput(reasons::kKeyRepeated, "a batch can write or check a key only once");
    }
    if (absl::Status status = CheckContentOf(operation, limits.value_bytes_max); !status.ok()) return status;
    bytes += operation.key.size() + ContentBytesOf(operation) + operation.condition.bytes.size();
  }
  if (count > 1 && bytes > limits.batch_bytes_max) {
    return InvalidInput(
        reasons::kBatchTooLarge,
        absl::StrCat("the batch has ", bytes, " bytes, more than the allowed ", limits.batch_bytes_max));
  }
  return absl::OkStatus();
}

// Memory use has two peaks. While the node stages an event, each version exists as several objects. During
// the commit, RocksDB holds each record twice: in its write batch and in its memtable. The key also appears
// in the write log, the undo log and the indexes. A tombstone is in fewer indexes than a value.
//
// The factors were measured on a primary. tests/pair/large_events_test.py checks them.
uint64_t VersionMemoryBytes(uint64_t key_bytes, uint64_t value_bytes) {
  const uint64_t staged_bytes = 1200 + 3 * (key_bytes + value_bytes);
  const uint64_t committed_bytes = (value_bytes == 0 ? 11 : 15) * key_bytes + 5 * value_bytes;
  return std::max(staged_bytes, committed_bytes);
}

// A command gets two thirds of the memory. The caches and the memtables take another quarter.
uint64_t CommandBytesMax(uint64_t memory_bytes_max) {
  // Cap the limit, because a watch sends a whole event in one message, which protobuf limits to 2 GiB.
  constexpr uint64_t kBytesMax = uint64_t{8} << 30;
  return std::min(memory_bytes_max / 3 * 2, kBytesMax);
}

absl::Status CommandTooLarge(uint64_t bytes_max) {
  return InvalidInput(reasons::kBatchTooLarge,
                      absl::StrCat("the command needs more than the allowed ", bytes_max,
                                   " bytes of memory and has no effect; raise --memory-bytes-max on all "
                                   "members, or split the command"));
}

absl::Status CheckRequestId(absl::string_view id) {
  if (id.size() <= kRequestIdBytesMax && std::all_of(id.begin(), id.end(), absl::ascii_isgraph)) {
    return absl::OkStatus();
  }
  return InvalidInput(reasons::kRequestIdInvalid, absl::StrCat("a request id is at most ", kRequestIdBytesMax,
                                                               " printable ASCII characters without spaces"));
}

absl::Status CheckNodeId(absl::string_view node_id) {
  return CheckName(node_id, kNodeIdBytesMax, "node id", reasons::kNodeIdInvalid);
}

absl::Status CheckCluster(absl::string_view cluster) {
  return CheckName(cluster, kClusterBytesMax, "cluster name", reasons::kClusterInvalid);
}

bool IsPlausible(const Origin& origin, const VersionVector& known) {
  constexpr uint32_t kJumpMax = 1u << 20;
  if (!CheckNodeId(origin.node_id).ok()) return false;
  if (origin.incarnation_number() <= kJumpMax) return true;
  const uint64_t newest = known.NewestIncarnation(origin.node_id);
  return origin.incarnation_number() < Origin::kIncarnationNumberMax &&
         origin.incarnation_number() <= (newest >> 32) + kJumpMax;
}

}  // namespace lamppost::kv
