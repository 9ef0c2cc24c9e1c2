// The records of the conflict ledger, which keeps writes that lost to concurrent writes. The records are
// stored under system keys, and are replicated like all other keys, so every node lists the same conflicts.
// docs/internals/on-disk-format.md specifies the format.
//
// Every node that discards a write in favor of a concurrent one writes an entry, in the same batch that drops
// the loser. The entry's key is derived from the loser, so all nodes that find the same loser write the same
// key, and one entry remains.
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

// How a conflict was resolved. A conflict stays open until a client has decided on a value.
enum class Resolution : uint8_t { kOpen = 0, kLoserKept = 1, kWinnerKept = 2, kOtherValue = 3 };

// The rule that decided a conflict.
// - kCounter, kNodeId, kIncarnation: last-writer-wins; this is the first part in which the timestamps differ.
// - kBase, kExpiry, kType: the rules of amendments.h, under which the loser may have the higher timestamp.
//   The winner had a later base, saw the value expire, or had another type.
// - kUndo: a former primary rolled the loser back.
enum class DecidedBy : uint8_t { kCounter, kNodeId, kIncarnation, kBase, kExpiry, kType, kUndo };

// An entry of the ledger: one lost string, deletion or element. A lost collection has one entry for each
// element.
struct Conflict {
  std::string key;
  Version loser;  // Both versions are as LatestContent returns them (amendments.h).
  // The version that won when the conflict was found. The key may have newer versions by now.
  Version winner;
  uint64_t found_unix_ms = 0;  // By the wall clock of the node that found it. Not used for ordering.
  Resolution resolution = Resolution::kOpen;
  // If set, the conflict concerns the element with this name in a collection of this kind. The loser is then
  // as LiveContent returns it (element.h), the winner has only a timestamp and the element's remaining value,
  // and both have the expiry of their key.
  std::optional<std::string> field = {};
  Value::Kind kind = Value::Kind::kMap;
  // Set if the element was discarded together with its whole collection. The winner then has the timestamp of
  // the write that discarded the collection.
  std::optional<DecidedBy> ended_by = {};
  // A former primary has rolled the loser back. The winner is the version that the rollback restored, or a
  // tombstone with the loser's timestamp if the key had no version before.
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
  std::optional<std::string> field = {};  // Only the entries whose LabelOf equals this.
  bool is_forced = false;  // Replaces a named key or element even if it has changed since the conflict.
};

// Encodes the request for the fingerprint of its request id. Distinct requests have distinct encodings.
std::string EncodeResolutionRequest(const ResolutionRequest& resolution_request);

// Common prefix of the keys of all entries. They are ordered by the loser's timestamp.
inline constexpr absl::string_view kConflictKeyPrefix("\0conflict/", 10);
bool IsConflictKey(absl::string_view key);
std::string ConflictKey(const Conflict& conflict);
// Returns the key of the entry whose loser is a plain Put or Delete of a string.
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

// Describes the element writes that a merge of two collection headers has discarded although no client
// removed them. These writes belong in the conflict ledger.
//
// There may be millions of such elements, and some may not have arrived yet. So the node that merges the
// headers writes only this one record, and then the merged header. Each node then writes the ledger entry of
// each such element just before it drops the element.
struct EndedWrites {
  // `winner` and `loser` are as MergeAmendments reports them, and `merged` is the cutoff of its result.
  // REQUIRES: the loser is a header.
  static EndedWrites Of(std::string key, const Version& winner, const Version& loser, Cutoff merged);

  // Whether the element has one of the discarded writes.
  bool Includes(const ElementState& element) const;

  std::string key;
  Value::Kind kind = Value::Kind::kMap;
  // A write is included if the loser had seen it (`known`), the winner had not (`seen`), and the write was
  // live under the loser's cutoff (`before`) but is dead under the merged cutoff (`after`).
  VersionVector known;
  VersionVector seen;
  Cutoff before;
  Cutoff after;
  uint64_t expires_unix_ms = 0;  // The expiry of the losing collection.
  Timestamp winner;
  DecidedBy rule = DecidedBy::kBase;
};
inline constexpr absl::string_view kEndedWritesPrefix("\0ended/", 7);
bool IsEndedWritesKey(absl::string_view key);
// The key depends on the bytes of the record, so nodes that write equal records use the same key, and one
// record remains.
std::string EndedWritesKey(absl::string_view bytes);
std::string EncodeEndedWrites(const EndedWrites& ended);
// Decodes a stored EndedWrites. Fails with DATA_LOSS if the record is invalid, refers to writes later than
// its own version, or does not belong under this key.
absl::StatusOr<EndedWrites> ReadEndedWrites(absl::string_view stored_key, const Version& stored);

// The ledger is bounded by deleting the oldest entries. Each node keeps a record with the number of entries
// that it has deleted or had no space for. The sum of these numbers estimates how many entries are missing:
// an entry that two disconnected nodes both drop is counted twice.
inline constexpr absl::string_view kLedgerDroppedPrefix("\0ledger-dropped/", 16);
std::string LedgerDroppedKey(absl::string_view node_id);
bool IsLedgerKey(absl::string_view key);  // A conflict entry, an EndedWrites, or a count of dropped entries.
std::string EncodeLedgerDropped(uint64_t dropped);
// DATA_LOSS if the bytes are invalid.
absl::StatusOr<uint64_t> DecodeLedgerDropped(absl::string_view bytes);

// Corrects last-writer-wins for two concurrent versions of a ledger record: a resolved conflict stays
// resolved, and a count of dropped entries never decreases. Returns the corrected record, or nothing if the
// winner is already correct.
std::optional<std::string> CorrectedLedgerRecord(absl::string_view key, absl::string_view winner,
                                                 absl::string_view loser);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_CONFLICT_H_
