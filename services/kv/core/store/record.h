// Encodes the replicator's records, except for versions (record_codec.h) and the log (write_log.h).
// docs/internals/on-disk-format.md specifies them. Any change of the bytes requires a new kFormatVersion.
//
// Decoding never trusts its input: anything that does not parse to the last byte is DATA_LOSS.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_RECORD_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_RECORD_H_

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/value/content_hash.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/version.h"
#include "services/kv/core/value/version_vector.h"
#include "services/storage/coding.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

constexpr uint32_t kFormatVersion = 12;

// Keys in Space::kMeta.
constexpr absl::string_view kFormatKey = "format";
constexpr absl::string_view kIdentityKey = "identity";
constexpr absl::string_view kStateKey = "state";
constexpr absl::string_view kDictionaryKey = "dictionary";  // A copy of DataState::dictionary for readers.
constexpr absl::string_view kCountsKey = "counts";          // See key_counts.h.
constexpr absl::string_view kMembersKey = "members";
constexpr absl::string_view kStableHistoryKey = "stable";  // See tombstones.h.
constexpr absl::string_view kEpochKey = "epoch";           // See failover.h.
constexpr absl::string_view kUndoKeyPrefix = "undo/";      // See undo_log.h.
constexpr absl::string_view kUndoingKey = "undoing";       // The progress of an undo.
constexpr absl::string_view kDuplicateKey = "duplicate";  // Present while another process uses the node's id.

struct KeyRange {
  std::string start;  // Inclusive.
  std::string end;    // Exclusive. Empty: no bound.
};
KeyRange KeysWithPrefix(absl::string_view prefix);

// The owner of a data directory.
struct Identity {
  std::string node_id;
  std::string cluster;
};

// Tells the stores of one cluster from those of all others, whatever their names. Each new store draws a
// provisional id; LocalNode::AdoptClusterId and Membership::AllShare turn the ids of the members into one.
struct ClusterId {
  uint64_t value = 0;     // 0: none.
  bool is_final = false;  // Implies a value, which never changes again.

  // For messages that carry only final ids. 0: none.
  static ClusterId FromFinal(uint64_t value) { return {value, value != 0}; }
  uint64_t final_value() const { return is_final ? value : 0; }
  // Whether the two ids prove that their stores belong to different clusters.
  bool IsForeignTo(const ClusterId& other) const {
    return is_final && other.is_final && value != other.value;
  }
  // 16 hexadecimal digits.
  std::string ToHex() const;

  friend bool operator==(const ClusterId&, const ClusterId&) = default;
};

// What the witness's record of a pair names instead of a node, once a restored backup has replaced that pair.
inline constexpr char kRestoredPair[] = "a-restored-pair";

// A cluster has any number of nodes, and no leader. A pair has one or two nodes, and a primary.
enum class Shape : uint8_t { kCluster, kPair };

// The part of the state that concerns the node itself. Only LocalNode changes it.
struct LocalState {
  uint64_t clock_limit = 0;  // No greater counter has been issued.
  uint64_t incarnation = 0;  // 0: none yet.
  uint64_t birth = 0;        // The incarnation in which this data directory was created; 0: it is empty.
  bool removed = false;      // This node was removed as a member, and writes nothing any more.
  bool joined = false;       // A peer has accepted this node as a member.
  ClusterId cluster_id;
  Shape shape = Shape::kCluster;
};

// The position of an origin in a store's dictionary. Each store numbers the origins in its own order.
using OriginNumber = uint32_t;

// The two lists to which stored versions refer by number (record_codec.h). Both only grow at their ends.
struct Dictionary {
  struct FloorEntry {
    OriginNumber origin = 0;
    uint64_t counter = 0;
  };

  std::vector<Origin> origins;  // Distinct.
  // The final counters of finished incarnations. A later entry of an origin replaces an earlier one.
  std::vector<FloorEntry> floor;
};

// Returns what a key or element with a value adds to KeyCounts::live_bytes. The key of an element includes
// its name. The constant stands for the rest of the record, and for its entries in the indexes.
constexpr uint64_t LiveBytesOf(size_t key_bytes, size_t value_bytes) {
  return key_bytes + value_bytes + 64;
}

// The part that describes the stored versions. Only DataSet and its Table change it.
struct DataState {
  VersionVector version_vector;
  uint64_t keys = 0;            // Keys with a value, without system keys and elements.
  uint64_t tombstones = 0;      // Also those of elements.
  uint64_t key_tombstones = 0;  // Without those of elements.
  uint64_t max_write = 0;       // The greatest counter of all known writes.
  // The hash that nodes compare, and that of the stored elements that it leaves out; see collections.h.
  ContentHash hash;
  ContentHash hidden_hash;
  uint64_t recounts = 0;  // Collections with a recount. Until it ends, `hash` lacks some of their elements.
  uint64_t sweeps = 0;    // Keys whose collections need the sweep.
  uint64_t tombstone_lists = 0;    // The number of the latest list of tombstones.
  uint64_t listed_tombstones = 0;  // The keys in all of them, including outdated ones; see TombstoneList.
  // The GC watermark: for each origin, the greatest counter of a collected tombstone. A peer whose version
  // vector is below it may still hold deleted keys and gets a full Sync. It falls only when
  // the node abandons a full Sync, and never below the version vector.
  VersionVector gc_watermark;
  // The same without the tombstones of elements, which go much sooner, and which no watch reports.
  VersionVector key_gc_watermark;
  // The latest write of each origin that has arrived here. Entries that the version vector covers may be
  // missing. The others belong to partially synced versions.
  VersionVector received;
  VersionVector log_start;  // The log names all stored versions that this vector does not cover.
  // The latest undoable write (Proposal::is_undoable) of each incarnation that has run on this store. Those
  // up to the counter are final: they are not in the undo log, so their clients may have a reply.
  VersionVector undoable_writes;
  uint64_t final_undoable_counter = 0;
  // The latest write of a client at each origin, even if nothing is left of it. Evictions and rescues count,
  // too, but not the clean-up of the nodes. A rescue merges only if its store covers these writes.
  VersionVector client_writes;
  Dictionary dictionary;
  bool filling = false;  // The node is new or has lost its disk, and has not received its peers' data yet.

  // The hash of all stored versions.
  ContentHash StoredHash() const;
};

// Returns the watermark of a DataState or a full Sync that covers any collected tombstone of this key.
const VersionVector& GcWatermarkFor(absl::string_view key, const auto& watermarks) {
  return IsElementKey(key) ? watermarks.gc_watermark : watermarks.key_gc_watermark;
}

// The replicator's state, stored in the same batch as the changes that it describes.
struct State : LocalState, DataState {};

// A member, as known from its answers.
struct Member {
  std::string address;
  std::string node_id;
};

// A node's membership. Stored under a system key as an ordinary version, which replicates and merges like any
// other.
enum class MemberState : uint8_t { kMember = 0, kRemoved = 1 };
struct MemberRecord {
  MemberState state = MemberState::kMember;
  std::string address;  // Where other members reach the node.
  // Data directories created in this or an earlier incarnation are barred from the cluster; 0: none are.
  uint64_t barred_birth = 0;

  friend bool operator==(const MemberRecord&, const MemberRecord&) = default;
};

// The result of a write with a request id.
struct RequestRecord {
  // All except the first are outcomes without an effect. The numbers are stored.
  enum class Outcome : uint8_t { kWritten, kUnchanged, kConditionFailed, kWrongType, kNotInteger, kOverflow };
  static constexpr Outcome kLastOutcome = Outcome::kOverflow;

  RequestTag tag;
  Timestamp version;                // Of the event. Without an effect, that event has only this record.
  std::optional<int64_t> sum = {};  // These three as in WriteResult.
  size_t added = 0;
  size_t removed = 0;
  Outcome outcome = Outcome::kWritten;
  uint64_t key_fingerprint = 0;  // Of the key that an error names; 0: none. A key can be 16 KiB long.

  bool HasEffect() const { return outcome == Outcome::kWritten; }
};

// Returns DATA_LOSS (DATA_CORRUPT) for an invalid record of this kind, such as "state" or "member".
absl::Status DamagedRecord(absl::string_view kind);

// Parts of records.
void PutVersionVector(const VersionVector& version_vector, std::string* out);
VersionVector GetVersionVector(Decoder* decoder);
void PutRequestTag(const RequestTag& tag, std::string* out);
RequestTag GetRequestTag(Decoder* decoder);

std::string EncodeDictionary(const Dictionary& dictionary);
absl::StatusOr<Dictionary> DecodeDictionary(absl::string_view bytes);

std::string EncodeIdentity(const Identity& identity);
absl::StatusOr<Identity> DecodeIdentity(absl::string_view bytes);

std::string EncodeState(const State& state);
// The same for two parts that are stored separately.
std::string EncodeStateOf(const LocalState& node, const DataState& data);
absl::StatusOr<State> DecodeState(absl::string_view bytes);
// Also returns the store's errors.
absl::StatusOr<State> ReadState(const StoreReader& store);

std::string EncodeMembers(const std::vector<Member>& members);
absl::StatusOr<std::vector<Member>> DecodeMembers(absl::string_view bytes);

std::string EncodeMemberRecord(const MemberRecord& record);
absl::StatusOr<MemberRecord> DecodeMemberRecord(absl::string_view bytes);
// The key of a node's membership record in Space::kData, and the common prefix.
inline constexpr absl::string_view kMemberKeyPrefix("\0member/", 8);
std::string MemberKey(absl::string_view node_id);

std::string EncodeRequest(const RequestRecord& request);
absl::StatusOr<RequestRecord> DecodeRequest(absl::string_view bytes);

// An entry of Space::kTombstones, which is ordered by counter. It names keys that have got a tombstone in one
// commit. A new version of a key leaves the list alone, so the key is *outdated* there unless it has a
// tombstone up to the list's counter.
struct TombstoneList {
  uint64_t counter = 0;       // The highest one of its tombstones.
  bool has_elements = false;  // Otherwise it has only other keys.
  std::vector<std::string> keys = {};

  bool Names(const Timestamp& tombstone) const { return tombstone.counter <= counter; }
};
// Returns a key that precedes all lists with this counter.
std::string FirstTombstoneListKey(uint64_t counter);
// number: unique in the store. The value of a list is a KeySequence.
std::string EncodeTombstoneListKey(uint64_t counter, bool has_elements, uint64_t number);
// With an empty value, it reads only the key.
absl::StatusOr<TombstoneList> DecodeTombstoneList(absl::string_view key, absl::string_view value);

// Keys of Space::kExpiries, ordered by the node id of the version's origin, a time and its key. The time is
// the expiry, or an earlier one; see RecordView::extension_ms.
struct ExpiryKey {
  std::string node_id;
  uint64_t expires_unix_ms = 0;
  std::string key;
};
std::string EncodeExpiryKey(absl::string_view node_id, uint64_t expires_unix_ms, absl::string_view key);
absl::StatusOr<ExpiryKey> DecodeExpiryKey(absl::string_view bytes);
// The value of such an entry is the size that a string had when it got the entry. It is empty for a
// collection, whose size changes with its elements.
std::string EncodeExpiryValue(Value::Kind kind, size_t value_bytes);
// Returns nothing unless the bytes are a size.
std::optional<uint64_t> DecodeExpiryValue(absl::string_view bytes);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_RECORD_H_
