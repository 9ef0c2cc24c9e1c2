// The changes to clients' keys on this node, whether they were written here or received from a peer.
//
// Table reports each change once, when it stages the change. One list serves all features that wait for
// changes:
//
// | the field       | is for                                                  |
// | is_written      | replies that are held until the write is confirmed      |
// | is_modified     | WATCH                                                   |
// | expired_unix_ms | WATCH                                                   |
// | has_grown       | blocked commands, such as BLPOP                         |
// | events          | keyspace notifications                                  |
//
// Unlike a ChangeFeed, the list is not stored, and covers only one group: the inputs that share a commit.
// Pure; not thread-safe.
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
    kElementsAdded,  // Also used when elements are changed.
    kElementsRemoved
  };
  enum class Position : uint8_t { kInside, kFirst, kLast };

  Kind kind = Kind::kPut;
  // For kElementsAdded and kElementsRemoved: the kind of the collection.
  Value::Kind collection = Value::Kind::kText;
  Position position = Position::kInside;  // Only in a list.

  friend bool operator==(const KeyEvent&, const KeyEvent&) = default;
};

// Consecutive changes of one key and of its elements.
struct KeyChange {
  std::string key;
  // The key has a new version, or a write to the key had no effect but stored its request id.
  bool is_written = false;
  // The key's content has changed, with or without a new version. The removal of an expired value does not
  // count, nor does a write with Operation::is_rewrite.
  bool is_modified = false;
  // The key is a list, sorted set or stream that has gained visible elements. Also set if a stream has lost a
  // consumer group, whose blocked readers must stop waiting.
  bool has_grown = false;
  // If an already expired value was removed or replaced: its expiry time. Otherwise 0.
  uint64_t expired_unix_ms = 0;
  // Empty unless KeyChanges::has_events.
  std::vector<KeyEvent> events = {};
};

// The changes of one commit, in order. A key can have several entries.
class KeyChanges {
 public:
  // Events cost further reads, so they are collected only on request.
  bool has_events() const { return has_events_; }
  void set_has_events(bool has_events) { has_events_ = has_events; }

  // Returns the entry for a new change of this client's key. Valid until the next call.
  KeyChange& Of(absl::string_view key);
  // Returns the number of entries so far, and ensures that later changes get new entries.
  size_t Seal() { return sealed_ = changes_.size(); }
  absl::Span<KeyChange> From(size_t first) { return absl::MakeSpan(changes_).subspan(first); }
  // Returns all entries, and clears the list for the next commit.
  std::vector<KeyChange> Take();

 private:
  std::vector<KeyChange> changes_;
  size_t sealed_ = 0;
  bool has_events_ = false;
};

// Appends the events that result from replacing the version `before` by `after`. Either may be null; `before`
// must be null for an empty collection. Deleting a key without a value produces no event. Changes of elements
// are reported separately, by Collections.
void AppendKeyEvents(const Version* before, const Version* after, uint64_t now_unix_ms,
                     std::vector<KeyEvent>* events);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_VALUE_KEY_CHANGES_H_
