// Storage in memory for tests and the simulator. It is deterministic and can fail on request.
#ifndef LAMPPOST_SERVICES_STORAGE_TESTING_MEMORY_STORAGE_H_
#define LAMPPOST_SERVICES_STORAGE_TESTING_MEMORY_STORAGE_H_

#include <cstddef>
#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "absl/synchronization/mutex.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

// Each key has a list of recent values, numbered by the commit that wrote them. A snapshot or a cursor is
// just such a number. Values that none of them can see are dropped at the next commit, or when the last view
// that needs them is destroyed.
//
// Nothing outlives the process, not even after Commit or Fsync. Everything but Commit is thread-safe.
class MemoryStorage : public Storage {
 public:
  static constexpr size_t kScratchBlocksMax = 64;

  MemoryStorage() = default;
  MemoryStorage(const MemoryStorage&) = delete;
  MemoryStorage& operator=(const MemoryStorage&) = delete;

  absl::StatusOr<std::optional<std::string>> Get(Space space, absl::string_view key) const override;
  std::unique_ptr<Cursor> Scan(Space space, absl::string_view start, absl::string_view end) const override;
  std::unique_ptr<Cursor> ScanReverse(Space space, absl::string_view start,
                                      absl::string_view end) const override;
  std::unique_ptr<StoreReader> Snapshot() const override;
  absl::Status Commit(const WriteBatch& batch, Durability durability) override;
  absl::Status Fsync() override;

  // Makes the next Commit or Fsync fail with this status, without applying the batch. Afterwards the store
  // rejects writes until ClearFailure, which simulates a restart of the process.
  void FailNextCommits(absl::Status status);
  void ClearFailure();

  // The number of values of all keys, including removals and values that only snapshots can see.
  size_t ValueCount() const;

 private:
  class Moment;
  class View;
  class MomentCursor;

  using SpaceAndKey = std::pair<char, std::string>;
  struct Value {
    uint64_t sequence;
    std::optional<std::string> content;  // Unset: removed.
  };
  // An overwritten key. Views from this sequence on cannot see its earlier values.
  struct Overwrite {
    uint64_t sequence;
    SpaceAndKey key;
  };
  using Values = std::map<SpaceAndKey, std::vector<Value>>;  // Each vector is in ascending order of sequence.

  static const std::string* VisibleAt(uint64_t sequence, const std::vector<Value>& values);
  std::optional<std::string> GetAt(uint64_t sequence, Space space, absl::string_view key) const;

  absl::Status CheckIndexKeys(const WriteBatch& batch) const ABSL_SHARED_LOCKS_REQUIRED(mutex_);
  absl::Status CheckWritable() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void Apply(const WriteBatch::Operation& operation, uint64_t sequence) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void DropUnseen() const ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void Trim(const SpaceAndKey& key, uint64_t oldest) const ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);

  mutable absl::Mutex mutex_;
  // Mutable, because destroying a reader drops old values.
  mutable Values values_ ABSL_GUARDED_BY(mutex_);
  mutable std::deque<Overwrite> overwrites_ ABSL_GUARDED_BY(mutex_);  // In ascending order of sequence.
  mutable std::multiset<uint64_t> moments_ ABSL_GUARDED_BY(mutex_);
  uint64_t sequence_ ABSL_GUARDED_BY(mutex_) = 0;
  absl::Status next_failure_ ABSL_GUARDED_BY(mutex_);
  bool failed_ ABSL_GUARDED_BY(mutex_) = false;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_STORAGE_TESTING_MEMORY_STORAGE_H_
