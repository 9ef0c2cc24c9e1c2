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
    kFieldsSet,
    kFieldsDeleted,
    kMembersAdded,
    kMembersDeleted
  };

  std::string key;
  Kind kind = Kind::kPut;

  friend bool operator==(const KeyEvent&, const KeyEvent&) = default;
};

// Appends the events of replacing the version `before` by `after`. Either may be null. Deleting a key
// without a value is no event, and neither is a change of a system key. The events of a map or set come from
// comparing its fields, also after a Put.
void AppendKeyEvents(const std::string& key, const Version* before, const Version* after,
                     uint64_t now_unix_ms, std::vector<KeyEvent>* events);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_VALUE_KEY_EVENTS_H_
