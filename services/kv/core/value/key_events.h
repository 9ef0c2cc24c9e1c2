// What has happened to the value of a key at this node, whichever node has written it.
//
// Unlike a ChangeFeed, events are not stored: they describe each change once, when the table stages it.
//
// Pure and thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_VALUE_KEY_EVENTS_H_
#define LAMPPOST_SERVICES_KV_CORE_VALUE_KEY_EVENTS_H_

#include <cstdint>
#include <string>
#include <vector>

#include "services/kv/core/value/version.h"

namespace lamppost::kv {

struct KeyEvent {
  enum class Kind : uint8_t {
    kPut,
    kIncremented,
    kExpirySet,
    kExpiryRemoved,
    kDeleted,
    kExpired,
    kElementsAdded,  // Or changed.
    kElementsRemoved
  };
  enum class Place : uint8_t { kInside, kFirst, kLast };

  std::string key;
  Kind kind = Kind::kPut;
  // For the events of elements.
  Value::Kind collection = Value::Kind::kText;
  Place place = Place::kInside;  // Only in a list.

  friend bool operator==(const KeyEvent&, const KeyEvent&) = default;
};

// Appends the events of replacing the version `before` by `after`. Either may be null; `before` must be null
// for an empty collection. Deleting a key without a value is no event, and neither is a change of a system
// key. The table reports the changes of elements separately.
void AppendKeyEvents(const std::string& key, const Version* before, const Version* after,
                     uint64_t now_unix_ms, std::vector<KeyEvent>* events);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_VALUE_KEY_EVENTS_H_
