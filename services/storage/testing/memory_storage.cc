#include "services/storage/testing/memory_storage.h"

#include <algorithm>

#include "services/common/error.h"

namespace lamppost::kv {

// Keeps the values that were visible when it was created, as long as it exists.
class MemoryStorage::Moment {
 public:
  explicit Moment(const MemoryStorage* storage) : storage_(storage) {
    absl::MutexLock lock(&storage_->mutex_);
    sequence_ = storage_->sequence_;
    storage_->moments_.insert(sequence_);
  }
  ~Moment() {
    absl::MutexLock lock(&storage_->mutex_);
    storage_->moments_.erase(storage_->moments_.find(sequence_));
    storage_->DropUnseen();
  }
  Moment(const Moment&) = delete;
  Moment& operator=(const Moment&) = delete;

  const MemoryStorage* storage() const { return storage_; }
  uint64_t sequence() const { return sequence_; }

 private:
  const MemoryStorage* storage_;
  uint64_t sequence_ = 0;
};

// Looks up the next key each time, so it holds no lock and no iterator between calls.
class MemoryStorage::MomentCursor : public Cursor {
 public:
  enum class Order { kAscending, kDescending };

  MomentCursor(std::shared_ptr<const Moment> moment, Order order, Space space, absl::string_view start,
               absl::string_view end)
      : moment_(std::move(moment)),
        order_(order),
        start_(static_cast<char>(space), std::string(start)),
        end_(static_cast<char>(space), std::string(end)) {
    if (end.empty()) ++end_.first;  // Up to the next space.
    end_ = std::max(start_, end_);
    Advance();
  }

  bool Valid() const override { return valid_; }
  void Next() override { Advance(); }
  absl::string_view key() const override { return key_; }
  absl::string_view value() const override { return value_; }
  absl::Status status() const override { return absl::OkStatus(); }

 private:
  // Moves to the next key in [start_, end_) that has a value at this moment, and takes it out of that range.
  void Advance() {
    const MemoryStorage* const storage = moment_->storage();
    absl::ReaderMutexLock lock(&storage->mutex_);
    auto first = storage->values_.lower_bound(start_);
    auto last = storage->values_.lower_bound(end_);
    while (first != last) {
      const auto next = order_ == Order::kAscending ? first++ : --last;
      const std::string* value = VisibleAt(moment_->sequence(), next->second);
      if (value == nullptr) continue;
      key_ = next->first.second;
      value_ = *value;
      if (order_ == Order::kAscending) {
        start_.second = key_ + '\0';  // The smallest greater key.
      } else {
        end_ = next->first;
      }
      return;
    }
    valid_ = false;
  }

  const std::shared_ptr<const Moment> moment_;
  const Order order_;
  SpaceAndKey start_;
  SpaceAndKey end_;
  bool valid_ = true;
  std::string key_;
  std::string value_;
};

class MemoryStorage::View : public StoreReader {
 public:
  explicit View(const MemoryStorage* storage) : moment_(std::make_shared<const Moment>(storage)) {}

  absl::StatusOr<std::optional<std::string>> Get(Space space, absl::string_view key) const override {
    absl::ReaderMutexLock lock(&moment_->storage()->mutex_);
    return moment_->storage()->GetAt(moment_->sequence(), space, key);
  }
  std::unique_ptr<Cursor> Scan(Space space, absl::string_view start, absl::string_view end) const override {
    return std::make_unique<MomentCursor>(moment_, MomentCursor::Order::kAscending, space, start, end);
  }
  std::unique_ptr<Cursor> ScanReverse(Space space, absl::string_view start,
                                      absl::string_view end) const override {
    return std::make_unique<MomentCursor>(moment_, MomentCursor::Order::kDescending, space, start, end);
  }
  std::unique_ptr<Scratch> NewScratch() const override { return std::make_unique<SmallScratch>(); }

 private:
  // Tests can fill it.
  class SmallScratch : public Scratch {
   public:
    std::optional<size_t> Append(absl::string_view block) override {
      if (blocks_.size() == kScratchBlocksMax) return std::nullopt;
      blocks_.emplace_back(block);
      return blocks_.size() - 1;
    }
    absl::StatusOr<std::string> Read(size_t number) const override { return blocks_.at(number); }

   private:
    std::vector<std::string> blocks_;
  };

  const std::shared_ptr<const Moment> moment_;
};

absl::StatusOr<std::optional<std::string>> MemoryStorage::Get(Space space, absl::string_view key) const {
  absl::ReaderMutexLock lock(&mutex_);
  return GetAt(sequence_, space, key);
}

std::unique_ptr<Cursor> MemoryStorage::Scan(Space space, absl::string_view start,
                                            absl::string_view end) const {
  return View(this).Scan(space, start, end);
}

std::unique_ptr<Cursor> MemoryStorage::ScanReverse(Space space, absl::string_view start,
                                                   absl::string_view end) const {
  return View(this).ScanReverse(space, start, end);
}

std::unique_ptr<StoreReader> MemoryStorage::Snapshot() const {
  return std::make_unique<View>(this);
}

absl::Status MemoryStorage::Commit(const WriteBatch& batch, Durability) {
  absl::MutexLock lock(&mutex_);
  if (absl::Status status = CheckWritable(); !status.ok()) return status;
  if (absl::Status status = CheckIndexKeys(batch); !status.ok()) return status;
  const uint64_t sequence = sequence_ + 1;
  for (const WriteBatch::Operation& operation : batch.operations()) Apply(operation, sequence);
  sequence_ = sequence;
  DropUnseen();
  return absl::OkStatus();
}

absl::Status MemoryStorage::Fsync() {
  absl::MutexLock lock(&mutex_);
  return CheckWritable();
}

void MemoryStorage::FailNextCommits(absl::Status status) {
  absl::MutexLock lock(&mutex_);
  next_failure_ = std::move(status);
}

void MemoryStorage::ClearFailure() {
  absl::MutexLock lock(&mutex_);
  next_failure_ = absl::OkStatus();
  failed_ = false;
}

size_t MemoryStorage::ValueCount() const {
  absl::ReaderMutexLock lock(&mutex_);
  size_t count = 0;
  for (const auto& [key, values] : values_) count += values.size();
  return count;
}

const std::string* MemoryStorage::VisibleAt(uint64_t sequence, const std::vector<Value>& values) {
  for (auto value = values.rbegin(); value != values.rend(); ++value) {
    if (value->sequence <= sequence) return value->content ? &*value->content : nullptr;
  }
  return nullptr;
}

std::optional<std::string> MemoryStorage::GetAt(uint64_t sequence, Space space, absl::string_view key) const {
  mutex_.AssertReaderHeld();
  const auto found = values_.find({static_cast<char>(space), std::string(key)});
  if (found == values_.end()) return std::nullopt;
  const std::string* value = VisibleAt(sequence, found->second);
  if (value == nullptr) return std::nullopt;
  return *value;
}

absl::Status MemoryStorage::CheckWritable() {
  if (failed_) {
    return MakeError(absl::StatusCode::kFailedPrecondition, "STORAGE_FAILED",
                     "the store rejects all writes since an earlier one failed");
  }
  if (next_failure_.ok()) return absl::OkStatus();
  failed_ = true;
  return next_failure_;
}

// Enforces the rule of IsPutOnce, which RocksDbStorage relies on but cannot afford to check.
absl::Status MemoryStorage::CheckIndexKeys(const WriteBatch& batch) const {
  std::map<SpaceAndKey, bool> exists;
  for (const WriteBatch::Operation& operation : batch.operations()) {
    if (!IsPutOnce(operation.space)) continue;
    const auto [it, is_new] = exists.try_emplace({static_cast<char>(operation.space), operation.key});
    if (is_new) it->second = GetAt(sequence_, operation.space, operation.key).has_value();
    const bool is_put = operation.value.has_value();
    if (std::exchange(it->second, is_put) != is_put) continue;
    return MakeError(absl::StatusCode::kInternal, "INDEX_KEY_MISUSED",
                     "the batch puts an index key that exists, or removes one that does not");
  }
  return absl::OkStatus();
}

void MemoryStorage::Apply(const WriteBatch::Operation& operation, uint64_t sequence) {
  SpaceAndKey key(static_cast<char>(operation.space), operation.key);
  auto found = values_.find(key);
  if (found == values_.end()) {
    if (!operation.value) return;
    found = values_.try_emplace(std::move(key)).first;
    found->second.push_back({sequence, operation.value});
    return;
  }
  std::vector<Value>& values = found->second;
  if (values.back().sequence == sequence) {
    values.back().content = operation.value;
  } else {
    values.push_back({sequence, operation.value});
  }
  overwrites_.push_back({sequence, std::move(key)});
}

void MemoryStorage::DropUnseen() const {
  const uint64_t oldest = moments_.empty() ? sequence_ : *moments_.begin();
  while (!overwrites_.empty() && overwrites_.front().sequence <= oldest) {
    Trim(overwrites_.front().key, oldest);
    overwrites_.pop_front();
  }
}

void MemoryStorage::Trim(const SpaceAndKey& key, uint64_t oldest) const {
  const auto found = values_.find(key);
  if (found == values_.end()) return;
  std::vector<Value>& values = found->second;
  // The oldest view sees the last value that is not newer than itself. No view sees the values before that
  // one.
  const auto later = std::find_if(values.begin(), values.end(),
                                  [oldest](const Value& value) { return value.sequence > oldest; });
  if (later - values.begin() > 1) values.erase(values.begin(), later - 1);
  if (values.size() == 1 && values.front().sequence <= oldest && !values.front().content) {
    values_.erase(found);
  }
}

}  // namespace lamppost::kv
