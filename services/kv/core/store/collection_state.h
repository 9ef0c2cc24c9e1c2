// What a node records about the elements of one key and kind, besides their index.
//
// Every stored element other than a tombstone is in the index or has a stale entry. The index has only
// elements that are live under `cutoff`. It has all of them, unless a *recount* is in progress. The state is
// stored as long as the key has a header of this kind, or any element, even a tombstone.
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
  // The Lamport counters of one origin's writes.
  struct Counters {
    uint64_t oldest = UINT64_MAX;
    uint64_t newest = 0;
  };

  // The elements that the store has a version of, whether live or not. They tell which names are new.
  struct Records {
    uint64_t tombstones = 0;
    // Only for lists and streams, which grow at their ends: the beginnings of the least and the greatest name
    // that they have ever had. Empty: none.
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

  // These bound the writes of the elements, so that most new cutoffs need not look at any element.
  std::map<Origin, Counters> indexed_writes;
  VersionVector stale_writes;
  Hash128 indexed_hash;        // The sum of the indexed elements' parts of the content hash.
  uint64_t indexed_bytes = 0;  // The sum of their LiveBytesOf.

  // Tree keys, as in CollectionIndex.
  std::string stale_from;  // No stale entry is before it. Empty: there is none.
  std::string cursor;      // Where the present pass over the stale entries continues. Empty: no pass.
  // No pass can drop more before Horizon::stable has reached this counter.
  uint64_t awaited_counter = 0;

  // The elements' part of the live data, unless the header has expired.
  uint64_t ShownBytes() const { return has_header ? indexed_bytes : 0; }
};

// The record is under CollectionIndex::PrefixOf.
std::string EncodeCollectionState(const CollectionIndex::State& index, const CollectionState& state);
// DATA_LOSS if the bytes are invalid. With `only_for_reads`, the state is complete only during a recount.
absl::Status DecodeCollectionState(absl::string_view bytes, bool only_for_reads,
                                   CollectionIndex::State* index, CollectionState* state);

// Returns the entry of an element that shows this value. The entry points into the arguments.
IndexEntry IndexEntryOf(absl::string_view name, const Version& version, const Value& shown, Value::Kind kind);

// Continues a recount: puts the live elements among the next stale entries into the index. Each element that
// it reads costs one of `*budget`, and skipped entries cost less.
using FindElement = absl::FunctionRef<absl::StatusOr<const Version*>(absl::string_view name)>;
using OnRecounted = absl::FunctionRef<void(absl::string_view name, const Version& version)>;
absl::Status ContinueRecount(Value::Kind kind, FindElement find, OnRecounted on_recounted,
                             CollectionIndex* index, CollectionState* state, size_t* budget);
// The budget of a command that needs the result.
inline constexpr size_t kRecountBudgetMax = 100'000;

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_COLLECTION_STATE_H_
