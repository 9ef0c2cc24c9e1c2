// Bases and their amendments: the rules of docs/internals/protocol.md for the version of a client's key.
//
// A Put or Delete of a string is a base, and an ordinary version. An increment, a change of the expiry, the
// header of a collection and the removal of an expired value are versions that also hold the base that they
// amend and all of its amendments so far. Such a version accounts for every write that its causal context
// covers. So it replaces the versions that its writer knew as usual, and only concurrent versions need
// MergeAmendments.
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

// A timestamp with the Lamport counter 0 stands for "none".
struct Amendments {
  Cutoff cutoff;                // Has the base. Strings and tombstones keep it for the elements that remain.
  bool base_has_value = false;  // The base is a Put of a string, which has not expired.
  Timestamp created;            // The write that has created the value, or the expired string.
  // The changes of the expiry that no other change knew, as Version::expires_unix_ms by their timestamp. This
  // is a multi-value register (Shapiro et al., see increments.h).
  std::map<Timestamp, uint64_t> expiries;

  // Of a string. Renewals are those that no other renewal knew. They merge as changes of the expiry, but the
  // ledger and key events treat them as writes of the value.
  std::set<Timestamp> renewals;
  Increments increments;

  // Of a collection. Additions are the events with ChangeCollection::adds that no other one knew.
  std::set<Timestamp> additions;
  uint64_t size = 0;                // As its writer saw it. Only for merges; each node counts for itself.
  bool is_take = false;             // As in ChangeCollection, for the event of this version only.
  bool has_older_elements = false;  // Live elements may precede `created`.
  StreamState stream;

  bool is_eviction = false;  // Of a tombstone; see IsEviction.

  // Returns the longest of `expiries`; 0: never.
  uint64_t ExpiresUnixMs() const;
};

// docs/internals/on-disk-format.md specifies the bytes.
std::string EncodeAmendments(const Amendments& amendments);
// Returns nothing if the bytes are invalid, or name a write above counter_max.
std::optional<Amendments> DecodeAmendments(absl::string_view bytes, uint64_t counter_max);
// Whether Version::amendments fits the value, can be decoded, and names no later writes than the version. The
// version may also be that of an element.
bool HasValidAmendments(const Version& version);
// As HasValidAmendments, and whether the version can belong to this stored key.
bool IsValidVersionOf(absl::string_view stored_key, const Version& version);
// A Put or Delete is its own base.
Amendments AmendmentsOf(const Version& version);

// Whether the version is the tombstone of an eviction, or the merge of one. It merges like the tombstone of
// an expired value, but clients see it like a deletion.
bool IsEviction(const Version& version);
// Whether a node has written the valid version by itself, as the result of MergeAmendments. Also true for a
// header whose event adds nothing.
bool IsMerge(const Version& version);
// Returns the valid version as the latest Put, Delete, renewal, increment or addition in it, with the present
// expiry. The result has the same timestamp however often the version was merged or its expiry changed.
Version LatestContent(Version version);

// What a node knows when it amends a key.
struct AmendedKey {
  const Version* current;  // Null only for an increment or a change of a collection.
  bool has_value;          // It is neither deleted nor expired nor an empty collection.
  uint64_t now_unix_ms;
  const VersionVector& version_vector;
  uint64_t stable_counter;     // Horizon::stable, or less.
  uint64_t collected_counter;  // The highest counter of a key's tombstone that has been collected.
};
// UNAVAILABLE (FILLING), for a write that would be lost because a part of its collection has not arrived.
absl::Status ElementsMayFollow(absl::string_view key);
// Returns what an amendment starts from. Errors: ElementsMayFollow, and as for CheckIncrement.
absl::StatusOr<Amendments> PrepareAmendment(const Operation& operation, const AmendedKey& key);
// Completes `version`, which already has its timestamp. amendments: the result of PrepareAmendment for the
// same operation and current version.
void Amend(const Operation& operation, const Version* current, Amendments amendments, uint64_t now_unix_ms,
           Increments::IsFinished may_fold, Version* version);

// Returns the version that stands for a key or element whose tombstone a node with this version vector has
// collected. It has no base, and replaces the writes that the vector covers. Only for merging.
Version CollectedTombstone(const Origin& node, const VersionVector& version_vector);

// Whether `other` has the same base as `version`, but did not know one of its changes of the expiry. The
// value may then have expired too early for the writer of `other`.
bool MissesExpiryOf(const Version& version, const Version& other);

// Merges two concurrent versions of a client's key. Commutative. Returns the write that stores the result;
// its causal context must cover both versions. Calls on_loss if a version loses writes that the other did not
// know; for a collection, if it may. REQUIRES: HasValidAmendments for both.
action::StoreMerge MergeAmendments(const Version& a, const Version& b, uint64_t now_unix_ms,
                                   LossCallback on_loss);

// Returns the integer of the key or field that the version may have incremented.
std::optional<int64_t> SumAfter(const Version& version);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_VALUE_AMENDMENTS_H_
