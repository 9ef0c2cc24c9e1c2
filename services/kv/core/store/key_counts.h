// The number of keys in each database (databases.h) and the size of the *live data*, which is these keys with
// their shown elements. Both are kept up to date with every change.
//
// A value also ends without a change, when it expires. So the counts have a *position* for each writer in the
// index of expiries, and leave out the values before it. MoveTo passes the entries between that position and
// the present, and the replicator does so regularly. A reader therefore has few entries to pass.
//
// The entry of an extended value is earlier than its expiry (RecordView::extension_ms). When the replicator
// passes such an entry, it stores the value again with a new one.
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
  // When the replicator moves the counts, an entry whose value it reads counts as this many visits.
  static constexpr size_t kVisitsForARead = 8;

  struct Count {
    int64_t keys = 0;
    int64_t expiring = 0;
    absl::int128 expiry_sum_unix_ms = 0;

    friend bool operator==(const Count&, const Count&) = default;
  };
  // The value of a client's key.
  struct Entry {
    absl::string_view key;
    const std::string& writer;  // The node id of the version's origin.
    uint64_t expires_unix_ms;   // 0: never.
    uint64_t extension_ms = 0;
    uint64_t bytes = 0;  // Its LiveBytesOf, without any elements.

    uint64_t IndexedUnixMs() const { return expires_unix_ms - extension_ms; }
  };
  using OnPassed = std::function<void(const std::string& key, bool is_extended)>;

  // Returns the stored counts. A store without them gets the result of Recount. Errors are the store's.
  static absl::StatusOr<KeyCounts> Read(const StoreReader& store);
  // Reads the versions of all keys, and skips damaged ones.
  static absl::StatusOr<KeyCounts> Recount(const StoreReader& store);

  const Count& Of(int database) const { return counts_[database]; }
  // Of all databases; see LiveBytesOf. Damage can make the sum wrap around.
  uint64_t live_bytes() const { return live_bytes_; }
  // The number of expired values that the store has ever replaced.
  uint64_t expired() const { return expired_; }

  // sign: 1 for a new value or header, -1 for one that is gone.
  void Add(const Entry& entry, int sign);
  // The same for a header whose collection has become empty, and therefore does not count.
  void AddEmptied(const Entry& entry, int sign);
  // The same for the size of a header's elements.
  void AddElements(const Entry& header, uint64_t bytes, int sign);
  void AddExpired() { ++expired_; }

  // Makes the counts true for this time. Returns false if it has stopped after visits_max entries. Then, or
  // after an error of the store, the counts include some expired values. REQUIRES: they describe this store.
  // on_passed: for the replicator, which must then move the entries of extended values. Without it, the
  // counts are only for reading afterwards, and live_bytes is not exact.
  absl::StatusOr<bool> MoveTo(const StoreReader& store, uint64_t unix_ms, size_t visits_max,
                              const OnPassed& on_passed = {});
  // Whether the value's entry in the index is before the position.
  bool HasPassed(const Entry& entry) const;
  // Whether such a value counts: its key belongs to a database, and the position has not passed it.
  bool Includes(const Entry& entry) const;

  // Adds the record to the batch if the counts have changed.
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
  // While there are none of these, MoveTo reads only collections, and only for live_bytes.
  int64_t expiring_emptied_ = 0;
  int64_t extended_ = 0;
  uint64_t expired_ = 0;
  bool is_changed_ = false;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_KEY_COUNTS_H_
