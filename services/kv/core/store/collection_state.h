// What a node records about the elements of one key and kind, besides their index.
//
// Invariants: every stored element other than a tombstone is in the index or has a stale entry
// (collection_index.h). The index has only elements that are live under `cutoff`, and it has all of them
// unless a recount is in progress.
//
// A *recount* is needed when a new cutoff may leave some stale entries live, for example after a merge. It
// reads the elements of the stale entries, and puts the live ones back into the index.
//
// The state is stored as long as the key has a header of this kind, or any element, even a tombstone.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_COLLECTION_STATE_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_COLLECTION_STATE_H_

#include <cstddef>
#include <cstdint>
#include <map>
#include <string>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/store/collection_index.h"
#include "services/kv/core/value/content_hash.h"
#include "services/kv/core/value/cutoff.h"

namespace lamppost::kv {

struct CollectionState {
  // The range of the Lamport counters of one origin's writes.
  struct Counters {
    uint64_t oldest = UINT64_MAX;
    uint64_t newest = 0;
  };

  // A summary of all stored element versions, live or not. It lets a write skip the read of an element that
  // cannot exist yet.
  struct Records {
    uint64_t tombstones = 0;
    // Only for lists and streams, which grow at their ends: prefixes of the least and the greatest element
    // name ever stored. Empty if there was none.
    std::string least;
    std::string greatest;

    void AddName(absl::string_view name);
    bool IsWithinBounds(absl::string_view name) const;
  };

  Records records;
  bool is_recounting = false;  // Stale entries from `cursor` on may be live.
  bool has_header = false;     // The key's version is a header of this kind.
  Cutoff cutoff;
  uint64_t cutoff_counter = 0;  // DataState::max_write when the cutoff was set.

  // Bounds on the timestamps of the indexed and of the stale elements. With these bounds, most new cutoffs
  // can be applied without reading any element.
  std::map<Origin, Counters> indexed_writes;
  VersionVector stale_writes;
  Hash128 indexed_hash;        // The sum of the indexed elements' parts of the content hash.
  uint64_t indexed_bytes = 0;  // The sum of LiveBytesOf over the indexed elements.

  // The next two fields are tree keys of the CollectionIndex.
  std::string stale_from;  // A lower bound of the stale entries. Empty if there are none.
  std::string cursor;      // Where the current pass over the stale entries continues. Empty: no pass.
  // The sweep need not visit the remaining stale entries before Horizon::stable has reached this counter.
  uint64_t awaited_counter = 0;

  // What the elements add to the size of the live data, as long as the header has not expired.
  uint64_t ShownBytes() const { return has_header ? indexed_bytes : 0; }
};

// Encodes the record that is stored in Space::kIndex under CollectionIndex::PrefixOf.
std::string EncodeCollectionState(const CollectionIndex::State& index, const CollectionState& state);
// Fails with DATA_LOSS if the bytes are invalid. With `only_for_reads`, decodes only `index` and
// is_recounting, unless a recount is in progress, which needs the whole state.
absl::Status DecodeCollectionState(absl::string_view bytes, bool only_for_reads,
                                   CollectionIndex::State* index, CollectionState* state);

// Returns the index entry for an element whose ShownValue is `shown`. The entry points into the arguments.
IndexEntry IndexEntryOf(absl::string_view name, const Version& version, const Value& shown, Value::Kind kind);

// Continues a recount: puts the live elements among the next stale entries into the index. Subtracts about 1
// from `*budget` for each element that it reads, and less for each entry that it skips.
using FindElement = absl::FunctionRef<absl::StatusOr<const Version*>(absl::string_view name)>;
using OnRecounted = absl::FunctionRef<void(absl::string_view name, const Version& version)>;
absl::Status ContinueRecount(Value::Kind kind, FindElement find, OnRecounted on_recounted,
                             CollectionIndex* index, CollectionState* state, size_t* budget);
// The recount budget of a command that cannot run until the recount has finished.
inline constexpr size_t kRecountBudgetMax = 100'000;

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_COLLECTION_STATE_H_
