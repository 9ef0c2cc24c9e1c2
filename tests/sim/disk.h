// The simulated disk of a node, with the guarantees of fsync and the failures of real disks.
//
// A batch that is committed with kInterval stays in the page cache until the next fsync. It survives the end
// of the process, but not a power failure. A commit with kSync also makes all earlier batches durable. A
// power failure removes whole batches, the latest first.
//
// Not thread-safe.
#ifndef LAMPPOST_TESTS_SIM_DISK_H_
#define LAMPPOST_TESTS_SIM_DISK_H_

#include <cstdint>
#include <deque>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <utility>

#include "services/storage/storage.h"
#include "services/storage/testing/memory_storage.h"
#include "tests/sim/random.h"

namespace lamppost::sim {

class Disk : public kv::Storage {
 public:
  // What happens to a batch whose commit fails.
  enum class Failure { kNone, kNotWritten, kWritten };

  Disk() = default;
  // Returns the empty store that takes the place of one that was set aside.
  static std::unique_ptr<Disk> Replacement();
  bool is_replacement() const { return is_replacement_; }

  // DATA_LOSS: the record is damaged.
  absl::StatusOr<std::optional<std::string>> Get(kv::Space space, absl::string_view key) const override;
  std::unique_ptr<kv::Cursor> Scan(kv::Space space, absl::string_view start,
                                   absl::string_view end) const override;
  std::unique_ptr<kv::Cursor> ScanReverse(kv::Space space, absl::string_view start,
                                          absl::string_view end) const override;
  std::unique_ptr<kv::StoreReader> Snapshot() const override;
  // Returns another reader of a snapshot of undamaged(). Like Snapshot, it fails at damaged records.
  std::unique_ptr<kv::StoreReader> ReaderOf(std::shared_ptr<const kv::StoreReader> snapshot) const;
  absl::Status Commit(const kv::WriteBatch& batch, kv::Durability durability) override;
  absl::Status Fsync() override;
  void MarkLatest() override { is_latest_ = true; }
  void UnmarkLatest() override { is_latest_ = false; }
  // Whether MarkLatest has been called since then, and since the machine last lost power.
  bool IsLatest() const { return is_latest_; }

  // For an fsync that takes time: get a mark at the beginning, and call FsyncUpTo at the end. Only batches
  // that were committed before the mark become durable.
  uint64_t FsyncMark() const { return first_dirty_ + dirty_.size(); }
  absl::Status FsyncUpTo(uint64_t mark);
  bool IsFsyncedUpTo(uint64_t mark) const { return mark <= first_dirty_; }

  // Makes the next commit or fsync fail.
  void FailNext(Failure failure) { failure_ = failure; }
  bool IsFailing() const { return failure_ != Failure::kNone; }

  // The number of batches that violated the rules of a store (storage.h).
  uint64_t batches_rejected() const { return batches_rejected_; }
  // The number of batches that a power failure could remove.
  size_t dirty() const { return dirty_.size(); }
  // Simulates a power failure. The last `count` dirty batches are lost, and the others become durable.
  void LosePower(size_t count);
  // Takes back the latest batch, as if the process had ended before its commit. is_latest: as of that moment.
  void AbortCommit(bool is_latest);
  // Ends the effects of a failed commit. Call it when a process starts on the disk.
  void Restarted() { write_failed_ = false; }

  // Damages a random record, so that reading it fails with DATA_LOSS. Returns false if there are no records.
  bool DamageOne(kv::Space space, Random* random);
  bool IsDamaged() const { return !damaged_.empty(); }

  // Reads all records, including damaged ones. For observers; replicators use Scan.
  std::unique_ptr<kv::Cursor> ScanUndamaged(kv::Space space) const { return content_.Scan(space, "", ""); }
  const kv::Store& undamaged() const { return content_; }
  // Copies the present contents, or only their durable part, to a new disk.
  std::unique_ptr<Disk> Copy() const;
  std::unique_ptr<Disk> DurableCopy() const;
  // Removes a key's version without a trace, so that the store itself shows no damage. The key must have one.
  void LoseVersion(const std::string& key);

 private:
  class DamagedCursor;
  class View;
  using Record = std::pair<char, std::string>;

  bool IsRecordDamaged(kv::Space space, absl::string_view key) const;
  kv::WriteBatch UndoOf(const kv::WriteBatch& batch) const;

  kv::MemoryStorage content_;
  std::deque<kv::WriteBatch> dirty_;  // The undo batch of each dirty batch, oldest first.
  uint64_t first_dirty_ = 0;          // The number of the oldest dirty batch.
  Failure failure_ = Failure::kNone;
  bool write_failed_ = false;
  bool is_latest_ = false;
  bool is_replacement_ = false;
  uint64_t batches_rejected_ = 0;
  std::set<Record> damaged_;
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_DISK_H_
