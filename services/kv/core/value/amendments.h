// Merges changes that build on a key's value, such as increments, which last-writer-wins would lose.
// docs/internals/protocol.md explains the rules.
//
// A *base* is a Put or Delete of a string: it sets the key regardless of its previous value. An *amendment*
// is a write that builds on the current base: an increment, a change of the expiry, a change of a
// collection's header (element.h), or the removal of an expired value.
//
// The version of an amendment holds its base and all amendments of that base so far, so it reflects every
// write that its causal context covers. Like any other version, it can therefore simply replace the versions
// that it had seen (version.h), and only concurrent versions need MergeAmendments.
//
// Pure and thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_VALUE_AMENDMENTS_H_
#define LAMPPOST_SERVICES_KV_CORE_VALUE_AMENDMENTS_H_

#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/value/cutoff.h"
#include "services/kv/core/value/increments.h"
#include "services/kv/core/value/operation.h"
#include "services/kv/core/value/version.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {

// The decoded form of Version::amendments. A timestamp with the Lamport counter 0 stands for "none".
struct Amendments {
  // Contains the timestamp of the base. Strings and tombstones have a cutoff, too, because elements of an
  // earlier collection may still be stored under their key.
  Cutoff cutoff;
  bool base_has_value = false;  // The base is a Put of a string, which has not expired.
  // The write that created the value. The tombstone of an expired string keeps the string's `created`.
  Timestamp created;
  // The latest changes of the expiry: maps the timestamp of each change to its Version::expires_unix_ms.
  // There are several entries only if the changes were concurrent. This is a multi-value register (Shapiro et
  // al., see increments.h).
  std::map<Timestamp, uint64_t> expiries;

  // For a string: its latest renewals, several only if they were concurrent. A *renewal* is a Redis SET that
  // repeats the value and keeps or extends the expiry. It merges as a change of the expiry, but the conflict
  // ledger and key events treat it as a write of the value.
  std::set<Timestamp> renewals;
  Increments increments;

  // For a collection: its latest additions, several only if they were concurrent. An *addition* is an event
  // that creates the collection or writes elements to it (ChangeCollection::adds).
  std::set<Timestamp> additions;
  // The number of elements that the writer saw. Used only in merges; reads use the node's own count.
  uint64_t size = 0;
  bool is_take = false;             // ChangeCollection::is_take of the event that wrote this version.
  bool has_older_elements = false;  // Some live elements may be older than `created`.
  StreamState stream;

  bool is_eviction = false;  // For a tombstone: an eviction wrote it. See IsEviction.

  // Returns the latest expiry time in `expiries`, or 0 if the value never expires.
  uint64_t ExpiresUnixMs() const;
};

// docs/internals/on-disk-format.md specifies the bytes.
std::string EncodeAmendments(const Amendments& amendments);
// Returns nothing if the bytes are invalid, or name a write above counter_max.
std::optional<Amendments> DecodeAmendments(absl::string_view bytes, uint64_t counter_max);
// Whether Version::amendments can be decoded, matches the type of the value, and refers to no write that is
// later than the version itself. Also accepts the version of an element.
bool HasValidAmendments(const Version& version);
// As HasValidAmendments, and whether the version can belong to this stored key.
bool IsValidVersionOf(absl::string_view stored_key, const Version& version);
// Decodes Version::amendments. For a plain Put or Delete, returns a state whose base is that version.
Amendments AmendmentsOf(const Version& version);

// Whether the version is a tombstone that an eviction wrote, or that a merge derived from such a tombstone.
// It merges like the tombstone of an expired value, but clients see it as a deletion.
bool IsEviction(const Version& version);
// Whether the version is the result of MergeAmendments, rather than a client's write. Also true for a
// collection header whose event added no element. REQUIRES: the version is valid.
bool IsMerge(const Version& version);
// Returns the version with the timestamp of the latest write of its content (a Put, Delete, renewal,
// increment or addition), and with its current expiry. Writing a merged result or changing the expiry does
// not alter that timestamp, so all nodes identify the content by the same timestamp. REQUIRES: the version is
// valid.
Version LatestContent(Version version);

// The state of a key and of the node at the time of an amendment.
struct AmendedKey {
  const Version* current;  // Null only for an increment or a change of a collection.
  bool has_value;          // The key is not deleted, not expired, and not an empty collection.
  uint64_t now_unix_ms;
  const VersionVector& version_vector;
  uint64_t stable_counter;     // Horizon::stable, or less.
  uint64_t collected_counter;  // The highest counter of any garbage-collected key tombstone.
};
// Returns UNAVAILABLE (FILLING), the error for a write that would be lost because some elements of the key's
// collection have not arrived at this node yet.
absl::Status ElementsMayFollow(absl::string_view key);
// Returns the state to which Amend will apply the operation. Fails with ElementsMayFollow, or as
// CheckIncrement does.
absl::StatusOr<Amendments> PrepareAmendment(const Operation& operation, const AmendedKey& key);
// Applies the operation to `amendments`, and fills in the value, expiry and amendments of `version`, which
// must already have its timestamp. `amendments` is the result of PrepareAmendment for the same operation and
// current version.
void Amend(const Operation& operation, const Version* current, Amendments amendments, uint64_t now_unix_ms,
           Increments::IsFinished may_fold, Version* version);

// Returns a stand-in for a tombstone that a node with this version vector has garbage-collected, so that a
// late write of the key or element can be merged with it. The stand-in has no base, and replaces the writes
// that the vector covers. Use it only for merging.
Version CollectedTombstone(const Origin& node, const VersionVector& version_vector);

// Whether both versions have the same base, and `version` has a change of the expiry that `other` had not
// seen. The writer of `other` may then have treated the value as expired too early.
bool MissesExpiryOf(const Version& version, const Version& other);

// Merges two concurrent versions of a client's key. Commutative. Returns the write that stores the result,
// whose causal context must cover both versions. Calls on_loss(winner, loser) if the merge discards writes of
// one version that the other version had not seen. For a collection, it calls on_loss if the merge may
// discard such writes. REQUIRES: HasValidAmendments for both.
action::StoreMerge MergeAmendments(const Version& a, const Version& b, uint64_t now_unix_ms,
                                   LossCallback on_loss);

// If the version may be the result of an increment (of a key or a field), returns its value as an integer.
std::optional<int64_t> SumAfter(const Version& version);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_VALUE_AMENDMENTS_H_
