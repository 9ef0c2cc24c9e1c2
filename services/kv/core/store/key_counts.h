// The number of keys in each Redis database (databases.h), and the size of the *live data*: these keys with
// their visible elements. Both are updated with every change.
//
// A value also disappears without any write, when it expires. To account for that, the counts keep a
// *position* in the expiry index for each writer (node id), and exclude the values whose entries are before
// that position. MoveTo advances the positions to the current time, and subtracts the values whose entries it
// *passes*. The replicator calls MoveTo regularly, so a reader has only a few entries left to pass.
//
// A value whose expiry was extended keeps its old, earlier entry in the index (RecordView::extension_ms).
// When a position passes such an entry, the replicator stores the value again with a new entry.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_KEY_COUNTS_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_KEY_COUNTS_H_

#include <array>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <string>
#include <utility>

#include "absl/numeric/int128.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/value/databases.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

class KeyCounts {
 public:
  // In the replicator's calls of MoveTo, an entry whose value must be read costs this many visits.
  static constexpr size_t kVisitsForARead = 8;

  struct Count {
    int64_t keys = 0;
    int64_t expiring = 0;
    absl::int128 expiry_sum_unix_ms = 0;

    friend bool operator==(const Count&, const Count&) = default;
  };
  // What the counts need to know about the value of a client's key.
  struct Entry {
    absl::string_view key;
    const std::string& writer;  // The node id of the version's origin.
    uint64_t expires_unix_ms;   // 0: never.
    uint64_t extension_ms = 0;
    uint64_t bytes = 0;  // Its LiveBytesOf, without any elements.

    uint64_t IndexedUnixMs() const { return expires_unix_ms - extension_ms; }
  };
  using OnPassed = std::function<void(const std::string& key, bool is_extended)>;

  // Returns the stored counts, or the result of Recount if the store has no valid counts. Returns the store's
  // errors.
  static absl::StatusOr<KeyCounts> Read(const StoreReader& store);
  // Computes the counts by reading the versions of all keys. Skips corrupt versions.
  static absl::StatusOr<KeyCounts> Recount(const StoreReader& store);

  const Count& Of(int database) const { return counts_[database]; }
  // The size of the live data of all databases; see LiveBytesOf. Corruption can make the sum wrap around.
  uint64_t live_bytes() const { return live_bytes_; }
  // The number of expired values that the store has ever replaced.
  uint64_t expired() const { return expired_; }

  // Counts a new value or header if `sign` is 1, and uncounts a removed one if `sign` is -1.
  void Add(const Entry& entry, int sign);
  // Call it with 1 when a collection becomes empty, so that its header is no longer counted as a key, and
  // with -1 when the collection gets an element again or its header is removed.
  void AddEmptied(const Entry& entry, int sign);
  // Adds or subtracts the size of a collection's elements.
  void AddElements(const Entry& header, uint64_t bytes, int sign);
  void AddExpired() { ++expired_; }

  // Moves the positions to this time, so that the counts exclude exactly the values that have expired by
  // then. Returns false if it stopped after visits_max entries. In that case, or after an error of the store,
  // the counts still include some expired values. REQUIRES: the counts belong to this store.
  //
  // The replicator supplies `on_passed`, which must move the index entries of extended values. Without
  // `on_passed`, the counts may afterwards only be read, and live_bytes is approximate.
  absl::StatusOr<bool> MoveTo(const StoreReader& store, uint64_t unix_ms, size_t visits_max,
                              const OnPassed& on_passed = {});
  // Whether the value's entry in the expiry index is before its writer's position.
  bool HasPassed(const Entry& entry) const;
  // Whether the counts include such a value: its key belongs to a database, and its writer's position has not
  // passed the value's entry.
  bool Includes(const Entry& entry) const;

  // Writes the counts and the positions to the batch, if they have changed.
  void WriteTo(WriteBatch* batch);

 private:
  using Position = std::pair<uint64_t, std::string>;  // An expiry and a key.

  bool Decode(absl::string_view bytes);
  void AddUnlessPassed(const Entry& entry, int sign);
  void Change(absl::string_view key, uint64_t expires_unix_ms, uint64_t bytes, int sign);
  absl::StatusOr<bool> MoveWriter(const StoreReader& store, const std::string& writer, const Position& target,
                                  size_t* room, const OnPassed& on_passed);

  std::array<Count, kDatabases> counts_;
  uint64_t live_bytes_ = 0;
  std::map<std::string, Position> positions_;  // By writer.
  // The numbers of empty collections with an expiry, and of extended values. While both are 0, MoveTo need
  // not read any values, except collections for live_bytes.
  int64_t expiring_emptied_ = 0;
  int64_t extended_ = 0;
  uint64_t expired_ = 0;
  bool is_changed_ = false;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_KEY_COUNTS_H_
