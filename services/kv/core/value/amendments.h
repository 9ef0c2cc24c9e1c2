// Bases and their amendments: the model of docs/merging.md.
//
// A Put or Delete is a base, and an ordinary version. An increment, a change of fields or of the expiry, and
// the removal of an expired value are versions that also hold the base that they amend and all of its
// amendments so far. Such a version accounts for every write that its causal context covers. So it replaces
// the versions that its writer knew as usual, and only concurrent versions need MergeAmendments.
//
// Pure and thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_VALUE_AMENDMENTS_H_
#define LAMPPOST_SERVICES_KV_CORE_VALUE_AMENDMENTS_H_

#include <cstdint>
#include <map>
#include <set>
#include <string>

#include "absl/status/statusor.h"
#include "services/kv/core/value/increments.h"
#include "services/kv/core/value/map_state.h"
#include "services/kv/core/value/operation.h"
#include "services/kv/core/value/version.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {

// A timestamp with the Lamport counter 0 stands for "none".
struct Amendments {
  Timestamp base;           // None: the key had no version before its first increment.
  uint64_t generation = 0;  // How often an increment or a new field has followed an expiry.
  // The key's latest tombstone, and the generation of a write that directly follows it. A node that has
  // collected this tombstone knows neither the base nor that generation; the merge supplies both from here.
  Timestamp tombstone;
  uint64_t generation_after_tombstone = 0;
  // The changes of the expiry that no other change knew, as Version::expires_unix_ms by their timestamp. This
  // is a multi-value register (Shapiro et al., see increments.h).
  std::map<Timestamp, uint64_t> expiries;
  // The renewals that no other renewal knew. They merge as changes of the expiry, but the ledger and key
  // events treat them as writes of the value.
  std::set<Timestamp> renewals;
  Increments increments;  // Hidden while there are fields.
  // The changes of fields that no other such change knew. They exist for deleted fields, too.
  std::set<Timestamp> field_changes;
  std::string fields;  // An encoded MapState, which belongs to the version's value; see MapStateOf.

  bool HasChangedFields() const { return !field_changes.empty() || !fields.empty(); }
  // Returns the longest of `expiries`; 0: never.
  uint64_t ExpiresUnixMs() const;
};

// docs/on-disk-format.md specifies the bytes.
std::string EncodeAmendments(const Amendments& amendments);
// Whether Version::amendments is empty, or can be decoded and names no later writes than the version.
bool HasValidAmendments(const Version& version);
// REQUIRES: HasValidAmendments. A Put or Delete is its own base.
Amendments AmendmentsOf(const Version& version);
// amendments: those of the version, which must outlive the result, too. REQUIRES: HasValidAmendments.
MapState MapStateOf(const Version& version, const Amendments& amendments);
// Returns about the size that an amendment of the version has in a message, without what it adds.
size_t AmendedBytes(const Version& version);
// Whether the valid version is a map without fields, or the tombstone that has replaced one.
bool IsEmptied(const Version& version);

// Whether a node has written the valid version by itself, as the result of MergeAmendments.
bool IsMerge(const Version& version);
// Returns the valid version as the latest Put, Delete, renewal, increment or change of fields in it, with the
// present expiry. The result has the same timestamp however often the version was merged or its expiry
// changed. An empty map becomes a tombstone.
Version LatestContent(Version version);

// Returns what an amendment starts from. current: the key's version; null only for an increment or a change
// of fields. Errors as for CheckIncrement.
absl::StatusOr<Amendments> PrepareAmendment(const Operation& operation, const Version* current,
                                            uint64_t now_unix_ms);
// Completes `version`, which already has its timestamp. amendments: the result of
// PrepareAmendment for the same operation. current: as there, but null if a change of fields finds no value.
// REQUIRES: a change of fields has passed CheckMapChange.
void Amend(const Operation& operation, const Version* current, Amendments amendments, uint64_t now_unix_ms,
           Increments::IsFinished may_fold, Version* version);

// Returns the version that stands for a key whose tombstone a node with this version vector has collected.
// It has no base, and replaces the bases that the vector covers. Only for MergeAmendments.
Version CollectedTombstone(const Origin& node, const VersionVector& version_vector);

// Merges two concurrent versions of a key. Commutative. Returns the write that stores the result; its
// causal context must cover both versions. Calls on_loss if a version loses writes that the other did not
// know, and on_field_loss if only a field does. REQUIRES: HasValidAmendments for both.
action::StoreMerge MergeAmendments(const Version& a, const Version& b, uint64_t now_unix_ms,
                                   LossCallback on_loss, FieldLossCallback on_field_loss);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_VALUE_AMENDMENTS_H_
