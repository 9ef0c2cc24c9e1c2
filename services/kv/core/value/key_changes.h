// What has happened to the clients' keys at this node, whichever node has written them.
//
// The table announces each change once, when it stages it. One list serves all who wait for a change:
//
// | the field       | is for                                                  |
// | is_written      | replies that are held until the write is confirmed      |
// | is_modified     | WATCH                                                   |
// | expired_unix_ms | WATCH                                                   |
// | has_grown       | blocked commands, such as BLPOP                         |
// | events          | keyspace notifications                                  |
//
// Unlike a ChangeFeed, the list is not stored, and lasts only for one group. Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_VALUE_KEY_CHANGES_H_
#define LAMPPOST_SERVICES_KV_CORE_VALUE_KEY_CHANGES_H_

#include <cstddef>
#include <cstdint>
#include <string>
#include <vector>

#include "absl/strings/string_view.h"
#include "absl/types/span.h"
#include "services/kv/core/value/version.h"

namespace lamppost::kv {

struct KeyEvent {
  enum class Kind : uint8_t {
    kCreated,
    kPut,
    kIncremented,
    kExpirySet,
    kExpiryRemoved,
    kDeleted,
    kExpired,
    kEvicted,
    kElementsAdded,  // Or changed.
    kElementsRemoved
  };
  enum class Position : uint8_t { kInside, kFirst, kLast };

  Kind kind = Kind::kPut;
  // For the events of elements.
  Value::Kind collection = Value::Kind::kText;
  Position position = Position::kInside;  // Only in a list.

  friend bool operator==(const KeyEvent&, const KeyEvent&) = default;
};

// Consecutive changes of one key and of its elements.
struct KeyChange {
  std::string key;
  // It has a new version, or a write of it has stored a request id without one.
  bool is_written = false;
  // It has changed, with or without a new version. The removal of an expired value does not count, nor does
  // an Operation::is_rewrite.
  bool is_modified = false;
  // It is a list, sorted set or stream that shows new elements. Also set if a stream has lost a consumer
  // group, whose readers must stop waiting.
  bool has_grown = false;
  // The expiry of a value that was removed or replaced after that time. 0: there was none.
  uint64_t expired_unix_ms = 0;
  // Empty unless KeyChanges::has_events.
  std::vector<KeyEvent> events = {};
};

// The changes of one group, in order. A key can have several entries.
class KeyChanges {
 public:
  // Events cost further reads, so they are collected only on request.
  bool has_events() const { return has_events_; }
  void set_has_events(bool has_events) { has_events_ = has_events; }

  // Returns the entry for a new change of this client's key. Valid until the next call.
  KeyChange& Of(absl::string_view key);
  // Returns the number of entries. Later changes get entries of their own.
  size_t Seal() { return sealed_ = changes_.size(); }
  absl::Span<KeyChange> From(size_t first) { return absl::MakeSpan(changes_).subspan(first); }
  // Ends the group.
  std::vector<KeyChange> Take();

 private:
  std::vector<KeyChange> changes_;
  size_t sealed_ = 0;
  bool has_events_ = false;
};

// Appends the events of replacing the version `before` by `after`. Either may be null; `before` must be null
// for an empty collection. Deleting a key without a value is no event. The table reports the changes of
// elements separately.
void AppendKeyEvents(const Version* before, const Version* after, uint64_t now_unix_ms,
                     std::vector<KeyEvent>* events);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_VALUE_KEY_CHANGES_H_
