// The rules of docs/reference/merging.md for one key: the effect of a command, and the result of a merge.
// tests/merging, the simulator and the long run compare the store with it.
//
// The model takes only the representation of values from the store, and none of the code that merges. It
// keeps the clients' writes themselves, so it never forgets a base and never folds a sum.
//
// Times are milliseconds since 1970 on a node's wall clock. States that share an EditLog belong to one
// thread.
#ifndef LAMPPOST_TESTS_MODEL_MODEL_H_
#define LAMPPOST_TESTS_MODEL_MODEL_H_

#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "services/clock/clock.h"
#include "services/kv/core/value/map_value.h"
#include "services/kv/core/value/version.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::model {

// fields: ascending. Returns null if none has the name.
const kv::Field* FindField(absl::Span<const kv::Field> fields, absl::string_view name);

// A value of a key or a field, with its expiry. A collection of any kind has the form of a map.
struct Reading {
  std::optional<kv::Value> value = {};
  uint64_t expires_unix_ms = 0;  // 0: never.

  bool IsExpired(uint64_t unix_ms) const { return expires_unix_ms != 0 && expires_unix_ms <= unix_ms; }
  // Returns the result of a read at this time.
  Reading At(uint64_t unix_ms) const { return value && !IsExpired(unix_ms) ? *this : Reading(); }
  friend bool operator==(const Reading&, const Reading&) = default;
};

enum class Verb { kPut, kDelete, kIncrement, kExpire, kChangeFields };

// A client's request to write one key.
struct Command {
  Verb verb = Verb::kDelete;
  kv::Value value = {};    // Of kPut.
  int64_t delta = 0;       // Of kIncrement.
  kv::MapChange map = {};  // Of kChangeFields.
  // Without one of the next two, kPut and kExpire remove the expiry, and the other verbs keep it.
  std::optional<uint64_t> ttl_ms = {};
  uint64_t expires_unix_ms = 0;
  bool if_no_expiry = false;  // An existing expiry stays.
  bool may_renew = false;     // Of kPut: it is a SET of the Redis port.
  std::optional<bool> if_exists = {};
  std::optional<Timestamp> if_version = {};
};

// A node writes a command if it passes these three functions. `visible` is the result of a read at that node,
// and `version` is the version of that value.
bool MeetsConditions(const Command& command, const Reading& visible, const Timestamp& version);
// Returns the reason of the error if the command does not fit the value, or else null.
const char* TypeErrorOf(const Command& command, const Reading& visible);
bool HasEffect(const Command& command, const Reading& visible);

// The circumstances in which a node writes a version.
struct Event {
  Timestamp timestamp;
  uint64_t unix_ms = 0;
  kv::VersionVector known = {};  // The writes that the node knows, besides those of the replaced version.
  uint64_t stable_counter = 0;   // If the version ends a value, it also ends all writes up to this counter.
  // For a Header, which does not know its elements: the collection has none before or after the write.
  bool was_empty = false;
  bool is_empty = false;
  bool may_lack_elements = false;  // It only seems empty, because a third node has forwarded its header.
};

// The effect of a client's write on a key, or on one of its elements.
struct Edit {
  Verb verb =
      Verb::kPut;  // Can differ from the verb of the command. Only a key has kExpire and kChangeFields.
  Timestamp timestamp;
  std::optional<kv::Value> value = {};  // Of a Put or a renewal. Of a collection, it has only the kind.
  int64_t delta = 0;
  Timestamp run = {};            // Of an increment: the first one that its origin has added to the same sum.
  uint64_t expires_unix_ms = 0;  // 0: never.

  bool IsRenewal() const { return verb == Verb::kExpire && value; }
  bool IsBase() const { return verb == Verb::kPut || verb == Verb::kDelete; }
};
using Edits = std::vector<const Edit*>;

// Owns the edits of any number of keys, and must outlive their states.
using EditLog = std::deque<Edit>;

// The version of a client's key: a string, a tombstone, or a collection without its elements. The default is
// a key that has never been written.
class Header {
 public:
  // Appends the command's edit to the log, and returns the version that it writes. Does not check the
  // command. REQUIRES: a change of fields has no deletion of an absent field.
  Header After(const Command& command, const Event& event, EditLog* log) const;
  // Returns the tombstone that replaces this expired value or empty collection.
  Header Removed(const Event& event) const;
  // Returns the version in which a node stores this result of Join.
  Header Stored(const Event& event) const;
  // Merges two versions that meet at this time. Commutative, but expiries and conflicting types make the
  // result depend on the grouping.
  static Header Join(const Header& a, const Header& b, uint64_t unix_ms);

  bool Knew(const Timestamp& write) const { return known_.Covers(write); }
  bool Replaces(const Header& other) const;
  // Whether no Put or Delete of the key, no expiry and no other type has ended a write of an element.
  bool IsLive(const Timestamp& write) const;
  // Whether a Put of a string, a renewal or an increment is part of the value.
  bool Shows(const Edit* edit) const;
  // Returns the value, even if it has expired. Of a collection, it has only the kind.
  Reading Content() const;
  std::optional<kv::Value::Kind> CollectionKind() const;
  bool is_empty() const { return is_empty_; }
  // Returns the highest timestamp of the base, the renewals, the increments and the additions of elements.
  Timestamp LastContentWrite() const;

  const Edit* base() const { return base_; }  // Null if the key has only been amended.
  const Edits& increments() const { return increments_; }
  const Edits& expiries() const { return expiries_; }
  const Timestamp& created() const { return created_; }

 private:
  bool IsString() const { return kind_ == kv::Value::Kind::kText; }
  bool IsExpired(uint64_t unix_ms) const { return Content().IsExpired(unix_ms); }
  Timestamp BaseTimestamp() const { return base_ == nullptr ? Timestamp() : base_->timestamp; }
  Timestamp LatestWrite() const;
  bool HasLiveAddition(const Header& joined) const;
  bool Extends(const Header& other, uint64_t unix_ms) const;
  bool Continues(const Header& other) const;
  bool BringsLiveWrites(const Header& other, uint64_t unix_ms) const;
  bool ExpiresAlone(const Header& other, uint64_t unix_ms) const;
  void EndValue(bool ends_elements);
  void Amend(const Command& command, const Event& event, Edit* edit);
  // The steps of Join.
  void JoinStrings(Header* lower, const Header& higher);
  void ChooseKind(const Header& a, const Header& b);
  void AddRegisters(const Header& side, const Header& other);
  bool Survives(const Header& joined) const;
  void KeepExpiriesOfSurvivors(const Header& a, const Header& b);

  Timestamp version_;  // None for a result of Join.
  kv::VersionVector known_;
  const Edit* base_ = nullptr;
  kv::VersionVector closed_;  // These two have the writes that have expired or lost to another type.
  uint64_t closed_counter_ = 0;
  std::optional<kv::Value::Kind> kind_;  // kText for every string. Unset: a tombstone.
  bool is_plain_ = false;                // The version is a Delete, or a Put of a string.
  bool base_has_value_ = false;          // The base is a Put of a string, which has not expired.
  bool is_empty_ = false;                // The writers of this collection have seen no elements in it.
  bool has_older_elements_ = false;      // A merge has ended the creation of a collection, but not all of it.
  Timestamp created_;                    // The write that has created the value, or the removed string.
  Edits expiries_;                       // These two have the edits that no later one has seen.
  Edits renewals_;
  Edits increments_;
  Edits additions_;
};

// One element: its highest put or removal, and the runs of increments that began after it.
class Element {
 public:
  // Appends the change's edit to the log. header: the key's version after the event.
  Element After(const kv::FieldChange& change, const Timestamp& event, const Header& header,
                EditLog* log) const;
  // The result does not depend on the order or the grouping.
  static Element Join(const Element& a, const Element& b);

  // These two ignore the type of the key.
  std::optional<kv::Value> ValueUnder(const Header& header) const;
  bool Shows(const Edit* edit, const Header& header) const;

 private:
  const kv::Value* LiveValue(const Header& header) const;

  const Edit* put_ = nullptr;
  Edits increments_;
};

using Elements = std::map<std::pair<kv::Value::Kind, std::string>, Element>;  // By kind and name.
// Returns the value of a key, even if it has expired. Only a stream exists without elements.
Reading ContentOf(const Header& header, const Elements& elements);
// Returns the changes that a Put of a collection or a change of fields makes, or none.
kv::MapChange FieldChangesOf(const Command& command);

// A header with its elements. Immutable.
class KeyState {
 public:
  using Ptr = std::shared_ptr<const KeyState>;

  // Returns the state of a key that has never been written.
  static Ptr Initial() { return std::make_shared<KeyState>(); }
  // Appends the edit of the key to the log, and then those of its elements. Does not check the command.
  Ptr After(Command command, Event event, EditLog* log) const;
  // As for Header. At the time 0, no value has expired.
  static Ptr Join(const Ptr& a, const Ptr& b, uint64_t unix_ms = 0);

  // For tests in which the header and the elements travel separately.
  Ptr WithHeader(Header header) const;
  Ptr OnlyElement(const Elements::key_type& place) const;

  Reading Content() const { return ContentOf(header_, elements_); }
  std::optional<kv::Value> Value() const { return Content().value; }
  std::optional<kv::Value> ValueOf(const std::string& field) const;
  const Header& header() const { return header_; }

 private:
  Header header_;
  Elements elements_;
};

// Returns the time by which an entry of the ledger must end because of its two values; 0: none.
uint64_t EntryExpiresUnixMs(const Reading& loser, const Reading& winner);
// Returns why the ledger must not have an entry for a loss, or else null.
const char* WhyHarmless(const Reading& loser, const Reading& winner, uint64_t unix_ms);

// For example "\"7\" until 1800000000700" or "no value".
std::string ToString(const Reading& reading);

}  // namespace lamppost::model

#endif  // LAMPPOST_TESTS_MODEL_MODEL_H_
