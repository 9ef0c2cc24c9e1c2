// The records of the conflict ledger. They are stored under system keys and replicate and merge like all
// others, so every node lists the same conflicts. docs/internals/on-disk-format.md specifies the format.
//
// Every node at which two concurrent versions meet writes an entry, in the same batch that drops the loser.
// The entry's key is derived from the loser, so the entries of several nodes for one loser merge into one.
//
// Pure.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_CONFLICT_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_CONFLICT_H_

#include <cstdint>
#include <optional>
#include <string>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/value/cutoff.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/version.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {

// How a conflict was resolved. It stays open until a client has decided on a value.
enum class Resolution : uint8_t { kOpen = 0, kLoserKept = 1, kWinnerKept = 2, kOtherValue = 3 };

// The first part in which the two timestamps differ. It decides which version wins. kBase, kExpiry,
// kType: the key has amendments, so these decide (amendments.h), and the loser may have the higher timestamp.
// kExpiry: the value had expired at the winner's node.
enum class DecidedBy : uint8_t { kCounter, kNodeId, kIncarnation, kBase, kExpiry, kType, kUndo };

// A lost string, deletion or element. A lost collection has one entry for each element.
struct Conflict {
  std::string key;
  Version loser;  // Both versions are as LatestContent returns them (amendments.h).
  // The version that won when the two first met. The key may have newer versions by now.
  Version winner;
  uint64_t found_unix_ms = 0;  // By the wall clock of the node that found it. Not used for ordering.
  Resolution resolution = Resolution::kOpen;
  // If set, the conflict concerns the element with this name in a collection of this kind. The loser is then
  // as LiveContent returns it (element.h), the winner has only a timestamp and the element's remaining value,
  // and both have the expiry of their key.
  std::optional<std::string> field = {};
  Value::Kind kind = Value::Kind::kMap;
  // Set if the element has ended with its whole collection. The winner has the timestamp of that end.
  std::optional<DecidedBy> ended_by = {};
  // A former primary has undone the loser. The winner is the version that it has restored, or a tombstone
  // with the loser's timestamp if the key had none.
  bool is_undone = false;

  friend bool operator==(const Conflict&, const Conflict&) = default;
};

DecidedBy RuleOf(const Conflict& conflict);
// Names the element for clients, in UTF-8: a field or member, the id of a stream's entry, or the number of a
// list's element among those of its write. REQUIRES: the conflict has a field.
std::string LabelOf(const Conflict& conflict);

// A write that resolves conflicts: it gives the key its final value and marks the entries as resolved.
struct ResolutionRequest {
  std::string key;
  std::optional<Timestamp> loser;  // Only the entries with this loser. Unset: all open entries of the key.
  Resolution keep = Resolution::kWinnerKept;  // Not kOpen.
  std::optional<Value> value = {};            // For kOtherValue. Unset: delete the key.
  bool is_prefix = false;  // Concerns all keys that begin with `key`; `loser`, `value` and `field` are unset.
  std::optional<std::string> field = {};  // Only the entries with this label.
};

// Distinct for distinct requests.
std::string EncodeResolutionRequest(const ResolutionRequest& resolution_request);

// Common prefix of the keys of all entries. They are ordered by the loser's timestamp.
inline constexpr absl::string_view kConflictKeyPrefix("\0conflict/", 10);
bool IsConflictKey(absl::string_view key);
std::string ConflictKey(const Conflict& conflict);
// The same for a Put or Delete of a string.
std::string ConflictKey(const Timestamp& loser, absl::string_view key);
// Common prefix of the keys of all entries with this loser.
std::string ConflictKeyStart(const Timestamp& loser);
// Common suffix of the keys of all entries for the client's key. Another key shares it with a probability of
// 2^-128.
std::string ConflictKeyEnd(absl::string_view key);

std::string EncodeConflict(const Conflict& conflict);
// DATA_LOSS unless the bytes come from EncodeConflict.
absl::StatusOr<Conflict> DecodeConflict(absl::string_view bytes);
// As DecodeConflict, but also DATA_LOSS if the entry does not belong under this key.
absl::StatusOr<Conflict> ReadConflict(absl::string_view stored_key, const Version& stored);

// Says which elements a merge of two headers has ended although no client had removed them.
//
// The elements may be many, and may not have arrived yet. So the merging node writes only this record, before
// the merged header. Each node then writes the entries of these elements before it drops them.
struct EndedWrites {
  // winner, loser: as MergeAmendments reports them. merged: the cutoff of its result. REQUIRES: the loser is
  // a header.
  static EndedWrites Of(std::string key, const Version& winner, const Version& loser, Cutoff merged);

  // Whether the element has one of the writes.
  bool Includes(const ElementState& element) const;

  std::string key;
  Value::Kind kind = Value::Kind::kMap;
  // The writes are those that the loser knew and the winner had not seen, and that only `after` ends.
  VersionVector known;
  VersionVector seen;
  Cutoff before;
  Cutoff after;
  uint64_t expires_unix_ms = 0;  // Of the loser.
  Timestamp winner;
  DecidedBy rule = DecidedBy::kBase;
};
inline constexpr absl::string_view kEndedWritesPrefix("\0ended/", 7);
bool IsEndedWritesKey(absl::string_view key);
// The key depends on the bytes of the record, so equal records of several nodes merge into one.
std::string EndedWritesKey(absl::string_view bytes);
std::string EncodeEndedWrites(const EndedWrites& ended);
// DATA_LOSS unless the version holds a valid record of earlier writes that belongs under this key.
absl::StatusOr<EndedWrites> ReadEndedWrites(absl::string_view stored_key, const Version& stored);

// The ledger is bounded by deleting the oldest entries. Each node keeps a record with the number of entries
// that it has deleted or had no room for; their sum estimates how many are missing. Entries that two
// disconnected nodes drop count twice.
inline constexpr absl::string_view kLedgerDroppedPrefix("\0ledger-dropped/", 16);
std::string LedgerDroppedKey(absl::string_view node_id);
bool IsLedgerKey(absl::string_view key);  // An entry, EndedWrites, or one of these counts.
std::string EncodeLedgerDropped(uint64_t dropped);
// DATA_LOSS if the bytes are invalid.
absl::StatusOr<uint64_t> DecodeLedgerDropped(absl::string_view bytes);

// Merges two records of the ledger if the winner was written without knowledge of the loser: a resolution is
// kept, and a count does not fall. Returns nothing if the winner is already correct.
std::optional<std::string> CorrectedLedgerRecord(absl::string_view key, absl::string_view winner,
                                                 absl::string_view loser);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_CONFLICT_H_
