// The change that a write makes to one key.
//
// Pure and thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_VALUE_OPERATION_H_
#define LAMPPOST_SERVICES_KV_CORE_VALUE_OPERATION_H_

#include <cstdint>
#include <optional>
#include <string>
#include <utility>
#include <variant>

#include "absl/numeric/int128.h"
#include "absl/status/status.h"
#include "services/clock/clock.h"
#include "services/kv/core/value/map_value.h"
#include "services/kv/core/value/version.h"

namespace lamppost::kv {

// What a key must be at the answering node for an operation to apply. An expired value counts as absent.
struct WriteCondition {
  enum class Kind : uint8_t { kNone, kAbsent, kPresent, kVersion, kValue };
  Kind kind = Kind::kNone;
  // For kVersion. If the random half of its incarnation is 0, as in "17@A.1", that half is not compared.
  Timestamp version = {};
  std::string bytes = {};  // For kValue: the key's text or data.
};

// When a value expires. The default is never, and so is a ttl or a time of 0.
class Expiry {
 public:
  Expiry() = default;
  static Expiry After(uint64_t ttl_ms) { return {ttl_ms, 0}; }
  static Expiry At(uint64_t unix_ms) { return {0, unix_ms}; }
  static Expiry Passed() { return At(1); }

  bool IsNever() const { return *this == Expiry(); }
  // Returns Version::expires_unix_ms for a write at this time.
  uint64_t UnixMs(uint64_t now_unix_ms) const { return ttl_ms_ != 0 ? now_unix_ms + ttl_ms_ : unix_ms_; }
  uint64_t ttl_ms() const { return ttl_ms_; }  // 0 unless the expiry comes from After.
  friend bool operator==(const Expiry&, const Expiry&) = default;

 private:
  Expiry(uint64_t ttl_ms, uint64_t unix_ms) : ttl_ms_(ttl_ms), unix_ms_(unix_ms) {}

  uint64_t ttl_ms_ = 0;
  uint64_t unix_ms_ = 0;
};

// A new expiry for a value that keeps its base.
struct ExpiryChange {
  Expiry to;
  bool if_no_expiry = false;  // An existing expiry stays.
  bool is_renewal = false;    // The client has sent the same value again; see Transaction::PutOrRenew.
};
// For requests in which a missing expiry keeps the present one. Returns nothing if `to` is never.
std::optional<ExpiryChange> ChangeIfGiven(Expiry to, bool if_no_expiry = false);

// An increment of an element.
struct Delta {
  absl::int128 integer = 0;
  std::optional<double> real = {};  // Counts in addition.

  void Add(const Delta& other);
};

// The counters of a stream. Each merges to its maximum. Ids are as for StreamEntryName.
struct StreamState {
  absl::uint128 last_id = 0;
  absl::uint128 max_deleted_id = 0;
  uint64_t entries_added = 0;

  friend bool operator==(const StreamState&, const StreamState&) = default;
};

// The actions of an operation. amendments.h explains bases and amendments.
namespace action {

// The two bases.
struct Delete {};
struct Put {
  Value value;
  Expiry expiry = {};
};

// The amendments of clients.
struct Increment {
  int64_t delta = 0;
  std::optional<ExpiryChange> expiry = {};
};
// A Transaction turns it into the two actions below, as it does a Put of a map or set.
struct ChangeFields {
  MapChange map;
  std::optional<ExpiryChange> expiry = {};
};
// Writes the header of a collection. The operations on its elements follow it in the same event: Put, Delete
// and IncrementElement.
struct ChangeCollection {
  Value::Kind kind = Value::Kind::kMap;
  bool is_base = false;  // It deletes the previous value.
  bool adds = false;     // It creates the collection, or writes elements other than group elements.
  uint64_t size = 0;     // Afterwards, as Collection::size.
  StreamState stream = {};
  std::optional<ExpiryChange> expiry = {};
  bool is_take = false;  // Its removals stand for a deletion of the key; see Transaction::Delete.
};
struct IncrementElement {
  Delta delta;
  Value result;          // As the client has been told.
  bool existed = false;  // The result includes a previous value.
};
// Has no effect on a key without a value. An expiry that has passed deletes the key.
struct Expire {
  ExpiryChange expiry = {};
  bool returns_value = false;  // See WriteResult::value.
};

// Writes nothing. Only the operation's condition counts.
struct Check {};

// The writes that a node makes by itself.
struct RemoveExpired {
  bool is_eviction = false;  // The value need not have expired.
};
// Stores the result of MergeAmendments or MergeElements. The fields are those of Version.
struct StoreMerge {
  std::optional<Value> value;
  uint64_t expires_unix_ms = 0;
  bool replaces_expired = false;
  std::string amendments;
};

}  // namespace action

using Action = std::variant<action::Delete, action::Put, action::Increment, action::ChangeFields,
                            action::ChangeCollection, action::IncrementElement, action::Expire, action::Check,
                            action::RemoveExpired, action::StoreMerge>;

struct Operation {
  Operation(std::string key, Action action) : key(std::move(key)), action(std::move(action)) {}

  // Whether the action has one of the types.
  template <typename... Types>
  bool Is() const {
    return (std::holds_alternative<Types>(action) || ...);
  }
  // Returns null if the action has another type.
  template <typename Type>
  const Type* As() const {
    return std::get_if<Type>(&action);
  }
  bool AmendsContent() const {
    return Is<action::Increment, action::ChangeFields, action::ChangeCollection, action::IncrementElement>();
  }
  // Whether a client's operation depends on the key's present version.
  bool ReadsKey() const {
    return AmendsContent() || Is<action::Expire>() || condition.kind != WriteCondition::Kind::kNone;
  }
  // Whether the outcome tells the client something about the key's value.
  bool RevealsValue() const;
  // Returns the expiry that a client's operation asks for, if any. A Put always replaces the expiry.
  std::optional<ExpiryChange> RequestedExpiry() const;

  std::string key;
  Action action;
  WriteCondition condition;
  // It leaves the key as it is at this node, and is only written to win against concurrent writes. Examples
  // are the deletion of an absent key, and the addition of a present member.
  bool is_rewrite = false;
};

// FAILED_PRECONDITION (CONDITION_FAILED). visible: the key's version if it has a value, otherwise null.
absl::Status CheckCondition(const Operation& operation, const Version* visible);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_VALUE_OPERATION_H_
