#include "tests/sim/disk.h"

#include <algorithm>
#include <vector>

#include "absl/container/flat_hash_map.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/testing/lose_version.h"

namespace lamppost::sim {
namespace {

absl::Status Damaged() {
  return MakeError(absl::StatusCode::kDataLoss, "DATA_CORRUPT", "the checksum of a record is wrong");
}

absl::Status WriteFailed(absl::StatusCode code, absl::string_view what) {
  return MakeError(code, "STORAGE_FAILED", what);
}

}  // namespace

// Stops at a damaged record with DATA_LOSS.
class Disk::DamagedCursor : public kv::Cursor {
 public:
  DamagedCursor(const Disk* disk, kv::Space space, std::unique_ptr<kv::Cursor> inner)
      : disk_(disk), space_(space), inner_(std::move(inner)) {
    CheckRecord();
  }
  bool Valid() const override { return !damaged_ && inner_->Valid(); }
  void Next() override {
    inner_->Next();
    CheckRecord();
  }
  absl::string_view key() const override { return inner_->key(); }
  absl::string_view value() const override { return inner_->value(); }
  absl::Status status() const override { return damaged_ ? Damaged() : inner_->status(); }

 private:
  void CheckRecord() { damaged_ = inner_->Valid() && disk_->IsRecordDamaged(space_, inner_->key()); }

  const Disk* const disk_;
  const kv::Space space_;
  const std::unique_ptr<kv::Cursor> inner_;
  bool damaged_ = false;
};

class Disk::View : public kv::StoreReader {
 public:
  View(const Disk* disk, std::shared_ptr<const kv::StoreReader> inner)
      : disk_(disk), inner_(std::move(inner)) {}

  absl::StatusOr<std::optional<std::string>> Get(kv::Space space, absl::string_view key) const override {
    if (disk_->IsRecordDamaged(space, key)) return Damaged();
    return inner_->Get(space, key);
  }
  std::unique_ptr<kv::Cursor> Scan(kv::Space space, absl::string_view start,
                                   absl::string_view end) const override {
    return std::make_unique<DamagedCursor>(disk_, space, inner_->Scan(space, start, end));
  }
  std::unique_ptr<kv::Cursor> ScanReverse(kv::Space space, absl::string_view start,
                                          absl::string_view end) const override {
    return std::make_unique<DamagedCursor>(disk_, space, inner_->ScanReverse(space, start, end));
  }
  std::unique_ptr<kv::Scratch> NewScratch() const override { return inner_->NewScratch(); }

 private:
  const Disk* const disk_;
  const std::shared_ptr<const kv::StoreReader> inner_;
};

bool Disk::IsRecordDamaged(kv::Space space, absl::string_view key) const {
  return !damaged_.empty() && damaged_.count({static_cast<char>(space), std::string(key)}) > 0;
}

absl::StatusOr<std::optional<std::string>> Disk::Get(kv::Space space, absl::string_view key) const {
  if (IsRecordDamaged(space, key)) return Damaged();
  return content_.Get(space, key);
}

std::unique_ptr<kv::Cursor> Disk::Scan(kv::Space space, absl::string_view start,
                                       absl::string_view end) const {
  std::unique_ptr<kv::Cursor> cursor = content_.Scan(space, start, end);
  if (damaged_.empty()) return cursor;
  return std::make_unique<DamagedCursor>(this, space, std::move(cursor));
}

std::unique_ptr<kv::Cursor> Disk::ScanReverse(kv::Space space, absl::string_view start,
                                              absl::string_view end) const {
  std::unique_ptr<kv::Cursor> cursor = content_.ScanReverse(space, start, end);
  if (damaged_.empty()) return cursor;
  return std::make_unique<DamagedCursor>(this, space, std::move(cursor));
}

std::unique_ptr<kv::StoreReader> Disk::Snapshot() const {
  return ReaderOf(content_.Snapshot());
}

std::unique_ptr<kv::StoreReader> Disk::ReaderOf(std::shared_ptr<const kv::StoreReader> snapshot) const {
  return std::make_unique<View>(this, std::move(snapshot));
}

// Reverts each operation, the last one first.
kv::WriteBatch Disk::UndoOf(const kv::WriteBatch& batch) const {
  std::vector<kv::WriteBatch::Operation> before;
  before.reserve(batch.operations().size());
  absl::flat_hash_map<std::pair<char, absl::string_view>, const std::optional<std::string>*> written;
  for (const auto& [space, key, value] : batch.operations()) {
    const auto* const earlier = std::exchange(written[{static_cast<char>(space), key}], &value);
    before.push_back({space, key, earlier != nullptr ? *earlier : *content_.Get(space, key)});
  }
  kv::WriteBatch undo;
  for (auto it = before.rbegin(); it != before.rend(); ++it) {
    if (it->value) {
      undo.Put(it->space, std::move(it->key), *std::move(it->value));
    } else {
      undo.Remove(it->space, std::move(it->key));
    }
  }
  return undo;
}

absl::Status Disk::Commit(const kv::WriteBatch& batch, kv::Durability durability) {
  if (write_failed_) {
    return WriteFailed(absl::StatusCode::kFailedPrecondition, "an earlier write has failed");
  }
  const Failure failure = std::exchange(failure_, Failure::kNone);
  write_failed_ = failure != Failure::kNone;
  if (failure == Failure::kNotWritten) {
    return WriteFailed(absl::StatusCode::kResourceExhausted, "no space left on the disk");
  }
  // After a failed fsync, the batch is in the page cache. It may or may not reach the disk.
  const bool is_durable = durability == kv::Durability::kSync && failure == Failure::kNone;
  kv::WriteBatch undo;
  if (!is_durable) undo = UndoOf(batch);
  if (absl::Status status = content_.Commit(batch, durability); !status.ok()) {
    ++batches_rejected_;  // The replicator has violated the store's rules.
    write_failed_ = true;
    return status;
  }
  if (is_durable) {
    first_dirty_ += dirty_.size();
    dirty_.clear();
  } else {
    dirty_.push_back(std::move(undo));
  }
  for (const kv::WriteBatch::Operation& operation : batch.operations()) {
    if (!damaged_.empty()) damaged_.erase({static_cast<char>(operation.space), operation.key});
  }
  if (failure == Failure::kWritten) return WriteFailed(absl::StatusCode::kUnavailable, "fsync failed");
  return absl::OkStatus();
}

absl::Status Disk::Fsync() {
  return FsyncUpTo(FsyncMark());
}

absl::Status Disk::FsyncUpTo(uint64_t mark) {
  if (write_failed_ || std::exchange(failure_, Failure::kNone) != Failure::kNone) {
    write_failed_ = true;
    return WriteFailed(absl::StatusCode::kUnavailable, "fsync failed");
  }
  for (; first_dirty_ < mark && !dirty_.empty(); ++first_dirty_) dirty_.pop_front();
  return absl::OkStatus();
}

void Disk::LosePower(size_t count) {
  LAMPPOST_CHECK(count <= dirty_.size(), "a power failure can lose only dirty batches");
  for (; count > 0; --count) {
    LAMPPOST_CHECK(content_.Commit(dirty_.back(), kv::Durability::kSync).ok(), "an undo batch was rejected");
    dirty_.pop_back();
  }
  first_dirty_ += dirty_.size();
  dirty_.clear();
  is_latest_ = false;
}

void Disk::AbortCommit(bool is_latest) {
  LAMPPOST_CHECK(!dirty_.empty() && content_.Commit(dirty_.back(), kv::Durability::kSync).ok(),
                 "the latest batch can be taken back");
  dirty_.pop_back();
  is_latest_ = is_latest;
}

bool Disk::DamageOne(kv::Space space, Random* random) {
  std::vector<std::string> keys;
  for (auto cursor = content_.Scan(space, "", ""); cursor->Valid(); cursor->Next()) {
    keys.emplace_back(cursor->key());
  }
  if (keys.empty()) return false;
  damaged_.insert({static_cast<char>(space), keys[random->Below(keys.size())]});
  return true;
}

std::unique_ptr<Disk> Disk::Copy() const {
  kv::WriteBatch batch;
  for (const kv::Space space : {kv::Space::kMeta, kv::Space::kData, kv::Space::kLog, kv::Space::kRequests,
                                kv::Space::kTombstones, kv::Space::kExpiries, kv::Space::kIndex}) {
    for (auto cursor = content_.Scan(space, "", ""); cursor->Valid(); cursor->Next()) {
      batch.Put(space, std::string(cursor->key()), std::string(cursor->value()));
    }
  }
  auto copy = std::make_unique<Disk>();
  LAMPPOST_CHECK(copy->Commit(batch, kv::Durability::kSync).ok(), "the copy of a disk could not be written");
  copy->damaged_ = damaged_;
  return copy;
}

std::unique_ptr<Disk> Disk::DurableCopy() const {
  std::unique_ptr<Disk> copy = Copy();
  for (auto undo = dirty_.rbegin(); undo != dirty_.rend(); ++undo) {
    LAMPPOST_CHECK(copy->Commit(*undo, kv::Durability::kSync).ok(), "an undo batch was rejected");
  }
  return copy;
}

std::unique_ptr<Disk> Disk::Replacement() {
  auto disk = std::make_unique<Disk>();
  disk->is_replacement_ = true;
  return disk;
}

void Disk::LoseVersion(const std::string& key) {
  const kv::WriteBatch batch = kv::testing::LoseVersion(content_, key);
  LAMPPOST_CHECK(content_.Commit(batch, kv::Durability::kSync).ok(), "the version could not be removed");
}

}  // namespace lamppost::sim
