// The change that a write makes to one key.
//
// Pure and thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_VALUE_OPERATION_H_
#define LAMPPOST_SERVICES_KV_CORE_VALUE_OPERATION_H_

#include <cstdint>
#include <optional>
#include <string>

#include "absl/status/status.h"
#include "services/clock/clock.h"
#include "services/kv/core/value/map_value.h"
#include "services/kv/core/value/version.h"

namespace lamppost::kv {

// What a key must be at the answering node for an operation to apply. An expired value counts as absent.
struct WriteCondition {
  enum class Kind : uint8_t { kNone, kAbsent, kPresent, kVersion };
  Kind kind = Kind::kNone;
  // For kVersion. If the random half of its incarnation is 0, as in "17@A.1", that half is not compared.
  Timestamp version = {};
};

// One part of a client's write. All operations of a write form a single event.
struct Operation {
  std::string key;
  std::optional<Value> value = {};  // Unset: delete the key.
  uint64_t ttl_ms = 0;              // Time to live. 0: no expiry, unless expires_unix_ms is set.
  bool replaces_expired = false;    // See Version.
  uint64_t expires_unix_ms = 0;     // Replaces ttl_ms.
  // If set, adds it to the key's integer, and `value` is unset. Without a ttl, the expiry stays.
  std::optional<int64_t> delta = {};
  std::string amendments = {};  // See Version. Only the replica sets it.
  // Changes only the expiry, and `value` is unset; without a ttl, the key no longer expires. Has no effect on
  // a key without a value. An expiry that has passed deletes the key. With `delta` or `map`, both apply.
  bool is_expire = false;
  bool if_no_expiry = false;   // With `delta`, `map` or `is_expire`: an existing expiry stays.
  bool returns_value = false;  // With `is_expire`: see WriteResult::value.
  WriteCondition condition = {};
  // If set, changes fields, and `value` and `delta` are unset. Without a ttl, the expiry stays.
  std::optional<MapChange> map = {};

  bool AmendsContent() const { return delta || map; }
  // Whether the effect depends on the key's present version.
  bool ReadsKey() const {
    return AmendsContent() || is_expire || condition.kind != WriteCondition::Kind::kNone;
  }
};

// FAILED_PRECONDITION (CONDITION_FAILED). visible: the key's version if it has a value, otherwise null.
absl::Status CheckCondition(const Operation& operation, const Version* visible);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_VALUE_OPERATION_H_
