// Versions of keys, and the last-writer-wins rule that chooses between two of them.
//
// A *version* is a key's value or tombstone with the timestamp of its write. An *event* is a set of writes
// that share one timestamp, such as those of a transaction. A version *had seen* a write if the write
// happened before the version, that is, if the version's causal context covers the write. Two versions are
// *concurrent* if neither had seen the other.
#ifndef LAMPPOST_SERVICES_KV_CORE_VALUE_VERSION_H_
#define LAMPPOST_SERVICES_KV_CORE_VALUE_VERSION_H_

#include <compare>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/functional/function_ref.h"
#include "services/clock/clock.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {

// The latest valid time: the end of the year 9999, in milliseconds since 1970.
inline constexpr uint64_t kUnixMsMax = 253'402'300'799'999;

// A client's value. Text and bytes are distinct.
//
// In a stored version, a collection has only its kind, and no bytes; see element.h. In requests and
// responses, a map or a set has its fields in the bytes; see map_value.h.
struct Value {
  enum class Kind : uint8_t {
    kText = 0,
    kData = 1,
    kMap = 2,
    kSet = 3,
    kList = 4,
    kSortedSet = 5,
    kStream = 6
  };
  Kind kind = Kind::kText;
  std::string bytes;

  friend bool operator==(const Value&, const Value&) = default;
  friend bool operator<(const Value& a, const Value& b) {
    return a.kind != b.kind ? a.kind < b.kind : a.bytes < b.bytes;
  }
};

inline bool IsCollection(Value::Kind kind) {
  return kind >= Value::Kind::kMap;
}
inline bool HasFields(Value::Kind kind) {
  return kind == Value::Kind::kMap || kind == Value::Kind::kSet;
}

// The causal context of a version: the writes that its writer had seen, as a version vector. Each entry is
// stored as a *lag*: its distance below the version's own counter.
//
// The context combines the writer's version vector, the client's session and the context of the replaced
// version. The replaced version's context is needed because that version may have arrived before the writes
// that it depends on, so the writer's version vector may not cover those writes yet.
//
// Immutable. Copies share their entries, so all versions of an event have one context in memory.
class CausalContext {
 public:
  using Entry = std::pair<Origin, uint64_t>;  // An origin and its lag.

  CausalContext() = default;
  // The context of a write with `counter` on a node with this version vector.
  CausalContext(const VersionVector& version_vector, uint64_t counter);
  // REQUIRES: ordered by origin, without repetitions.
  explicit CausalContext(std::vector<Entry> lags)
      : lags_(std::make_shared<const std::vector<Entry>>(std::move(lags))) {}

  // Whether the writer of a version with counter `own_counter` had seen `other`, a write of the same key.
  bool Includes(uint64_t own_counter, const Timestamp& other) const;

  const std::vector<Entry>& lags() const;
  friend bool operator==(const CausalContext& a, const CausalContext& b) {
    return a.lags_ == b.lags_ || a.lags() == b.lags();
  }

 private:
  std::shared_ptr<const std::vector<Entry>> lags_;  // Null: no entries.
};

// The client's id for a write, which identifies retries.
struct RequestTag {
  std::string id;            // Empty: none.
  uint64_t fingerprint = 0;  // A hash of the write's operations.
  // Whether the key had a value before the write, on the node that executed it. The retry of a Delete reports
  // this.
  enum class Before : uint8_t { kAbsent = 0, kPresent = 1 };
  Before before = Before::kAbsent;

  friend bool operator==(const RequestTag&, const RequestTag&) = default;
};

// How a version arrived at the node that stores it. It is not part of the version, and is not replicated.
struct Arrival {
  enum class Way : uint8_t {
    kUnknown = 0,   // Not stored yet, or part of a message or a ledger entry.
    kWritten = 1,   // Written by this node, for a client or because a value had expired.
    kLive = 2,      // Sent directly by the node that wrote it.
    kCatchUp = 3,   // In a catch-up, from the writer or another node.
    kFull = 4,      // In a full Sync.
    kRepair = 5,    // In a repair, because the local copy was corrupt or missing.
    kRestored = 6,  // From a snapshot file.
  };
  Way way = Way::kUnknown;
  std::string from;      // The sending node, or empty.
  uint64_t unix_ms = 0;  // By this node's wall clock, for people; 0: unknown.
};

struct Version {
  Timestamp timestamp;
  std::optional<Value> value;  // Unset: a tombstone.
  CausalContext causal_context;
  RequestTag request;
  // Expiry by wall clocks; 0: never. An expired version reads as absent.
  uint64_t expires_unix_ms = 0;
  // True if this tombstone replaced an expired or evicted value, or an empty collection; no client deleted
  // the key.
  bool replaces_expired = false;
  Arrival arrival = {};  // Ignored in comparisons.
  // Empty for a Put or Delete. Otherwise encoded Amendments (amendments.h), or an ElementState (element.h).
  std::string amendments = {};

  bool IsTombstone() const { return !value.has_value(); }
  bool IsHeader() const { return value && IsCollection(value->kind); }
  bool IsExpired(uint64_t now_unix_ms) const {
    return expires_unix_ms != 0 && expires_unix_ms <= now_unix_ms;
  }
  // Whether the version has a value that has not expired. Does not check whether a collection is empty.
  bool IsVisible(uint64_t now_unix_ms) const;
  // Whether `write` is this version itself, or is covered by its causal context. False for a timestamp with
  // the counter 0, which stands for "none".
  bool Knew(const Timestamp& write) const;
  friend bool operator==(const Version& a, const Version& b) {
    return a.timestamp == b.timestamp && a.value == b.value && a.causal_context == b.causal_context &&
           a.request == b.request && a.expires_unix_ms == b.expires_unix_ms &&
           a.replaces_expired == b.replaces_expired && a.amendments == b.amendments;
  }
};

// Whether the version vector covers the version and its causal context.
bool IsWithin(const VersionVector& version_vector, const Timestamp& timestamp, const CausalContext& context);
inline bool IsWithin(const VersionVector& version_vector, const Version& version) {
  return IsWithin(version_vector, version.timestamp, version.causal_context);
}
// Returns the vector raised to cover the version and its causal context.
VersionVector RaisedBy(const Version& version, VersionVector version_vector);

using LossCallback = absl::FunctionRef<void(const Version& winner, const Version& loser)>;

struct KeyedVersion {
  std::string key;
  Version version;
};

// How an incoming version of a key relates to the current one.
enum class MergeResult {
  kReplaces,            // The incoming version wins. It had seen the current one, or there is none.
  kReplacesConcurrent,  // The incoming version wins, but it had not seen the current one.
  kLoses,               // The current version wins. It had seen the incoming one.
  kLosesConcurrent,     // The current version wins, but it had not seen the incoming one.
  kSame,                // Both have the same timestamp.
};

inline bool AreConcurrent(MergeResult merge) {
  return merge == MergeResult::kReplacesConcurrent || merge == MergeResult::kLosesConcurrent;
}

// Chooses between two versions by last-writer-wins: the higher timestamp wins. Commutative, associative and
// idempotent. All writes, local and replicated, go through this function. If the versions are concurrent and
// have amendments, the caller then writes a new version with the result of MergeAmendments. `current` is null
// if the key has no version. The caller may also pass null if `incoming` has the higher timestamp and had
// seen the current version.
MergeResult MergeVersions(const Version& incoming, const Version* current);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_VALUE_VERSION_H_
