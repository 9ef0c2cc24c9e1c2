// The limits for keys, values and names. All outside input passes these checks before it reaches the core.
#ifndef LAMPPOST_SERVICES_KV_CORE_VALUE_LIMITS_H_
#define LAMPPOST_SERVICES_KV_CORE_VALUE_LIMITS_H_

#include <cstddef>
#include <cstdint>
#include <vector>

#include "absl/status/status.h"
#include "absl/strings/string_view.h"
#include "services/clock/clock.h"
#include "services/kv/core/value/operation.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {

constexpr size_t kKeyBytesMax = size_t{16} << 10;
constexpr size_t kValueBytesMax = size_t{32} << 20;  // The greatest Limits::value_bytes_max.
constexpr size_t kNodeIdBytesMax = 32;
constexpr size_t kClusterBytesMax = 64;
constexpr size_t kRequestIdBytesMax = 64;
constexpr size_t kOperationsMax = 1000;

struct Limits {
  size_t value_bytes_max = size_t{1} << 20;
  // The size of all keys and values of one Write. A single value of value_bytes_max always fits.
  size_t batch_bytes_max = size_t{2} << 20;
  bool has_all_types = true;  // False in a cluster, which has no lists, sorted sets or streams.
};

// For an escaped key of a Redis client, kKeyBytesMax applies to the client's name; see databases.h.
bool IsKeyTooLong(absl::string_view key);
// INVALID_ARGUMENT: KEY_EMPTY, KEY_TOO_LONG, KEY_NOT_UTF8, KEY_HAS_NUL.
absl::Status CheckKey(absl::string_view key);
// Whether the key belongs to the store itself. System keys begin with NUL, which client keys cannot contain.
// They are stored, replicated, collected and repaired like all others, but clients neither see nor count
// them.
bool IsSystemKey(absl::string_view key);
// Whether the stored key is neither a system key nor that of an element.
bool IsClientKey(absl::string_view key);
// Whether the stored key is a system key, kScriptsKey or one of its elements. No list, count, watch or ledger
// entry shows such a key to a client.
bool IsInternalKey(absl::string_view key);
// For a key that a gRPC call names. INVALID_ARGUMENT: KEY_RESERVED for an internal key, or as for CheckKey.
absl::Status CheckPublicKey(absl::string_view key);
// For entries from peers: a client key, the key of one of its elements, or a system key of a NUL and 1 to
// kKeyBytesMax - 1 printable ASCII characters. KEY_INVALID, or errors as for CheckKey.
absl::Status CheckStoredKey(absl::string_view key);
// INVALID_ARGUMENT: VALUE_TOO_LARGE, VALUE_NOT_UTF8; for a map or set also FIELDS_MISSING and FIELD_INVALID.
// bytes_max then applies to each field.
absl::Status CheckValue(const Value& value, size_t bytes_max);
// Checks the value, the fields or the element of an operation. Errors as for CheckValue.
absl::Status CheckContentOf(const Operation& operation, size_t value_bytes_max);
// Returns the size of that content.
size_t ContentBytesOf(const Operation& operation);
// Checks the keys, the contents, the number of operations (BATCH_EMPTY, BATCH_TOO_LARGE), and that keys are
// distinct (KEY_REPEATED).
absl::Status CheckOperations(const std::vector<Operation>& operations, const Limits& limits);

// Every node holds an event in memory until it has committed all of it. So the memory of a command, which
// includes that of its event, is limited by the smallest member.
//
// Returns the estimated peak memory that one version of an event takes at any node. The key of an element
// includes its name.
uint64_t VersionMemoryBytes(uint64_t key_bytes, uint64_t value_bytes);
// Returns the limit for a member with this --memory-bytes-max.
uint64_t CommandBytesMax(uint64_t memory_bytes_max);
// INVALID_ARGUMENT (BATCH_TOO_LARGE), for a command that needs more memory than bytes_max.
absl::Status CommandTooLarge(uint64_t bytes_max);

// At most kRequestIdBytesMax printable ASCII characters without spaces (REQUEST_ID_INVALID).
absl::Status CheckRequestId(absl::string_view id);
// 1 to 32 characters of A-Z a-z 0-9 . _ - (NODE_ID_INVALID).
absl::Status CheckNodeId(absl::string_view node_id);
// 1 to 64 of the same characters (CLUSTER_INVALID).
absl::Status CheckCluster(absl::string_view cluster);
// Whether the incarnation can exist. New incarnations are one above the highest known one, so one that is far
// above is forged or damaged. Adopting it would use up the remaining ones.
bool IsPlausible(const Origin& origin, const VersionVector& known);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_VALUE_LIMITS_H_
