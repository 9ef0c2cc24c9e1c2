// For tests: a store that is written through a Table, and a reader that counts the work of its cursors.
#ifndef LAMPPOST_SERVICES_KV_CORE_TESTING_TABLE_STORE_H_
#define LAMPPOST_SERVICES_KV_CORE_TESTING_TABLE_STORE_H_

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <utility>

#include "services/common/check.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/table.h"
#include "services/storage/testing/memory_storage.h"

namespace lamppost::kv::testing {

// A limit that the log of no test reaches.
inline constexpr uint64_t kLargeLogBytes = uint64_t{1} << 30;

// Stores versions and the state as a replicator does. Its version vector stays empty.
struct TableStore {
  explicit TableStore(uint64_t log_bytes_max = kLargeLogBytes) : table(&storage, &state, log_bytes_max) {
    Commit();
  }

  void Stage(const std::string& key, const Version& version, const Arrival& arrival = {}) {
    LAMPPOST_CHECK(table.Apply(key, version, arrival).ok(), "the key's version is readable");
    state.received.Raise(version.timestamp.origin, version.timestamp.counter);
  }
  void Commit() {
    WriteBatch batch;
    table.WriteTo(&batch);
    batch.Put(Space::kMeta, std::string(kStateKey), EncodeState(state));
    LAMPPOST_CHECK(storage.Commit(batch, Durability::kSync).ok(), "the store accepts the batch");
    table.Committed();
  }
  // Puts these bytes into the store without the table's knowledge.
  void Tamper(Space space, std::string key, std::string bytes) {
    WriteBatch batch;
    batch.Put(space, std::move(key), std::move(bytes));
    LAMPPOST_CHECK(storage.Commit(batch, Durability::kSync).ok(), "the store accepts the batch");
  }

  MemoryStorage storage;
  State state;
  Table table;
};

// Increments `*count` for each entry of the given space that an ascending scan reaches.
class CountingReader : public StoreReader {
 public:
  // `store` and `count` must outlive the reader.
  CountingReader(const StoreReader* store, Space space, size_t* count)
      : store_(store), space_(space), count_(count) {}

  absl::StatusOr<std::optional<std::string>> Get(Space space, absl::string_view key) const override {
    return store_->Get(space, key);
  }
  std::unique_ptr<Cursor> Scan(Space space, absl::string_view start, absl::string_view end) const override {
    std::unique_ptr<Cursor> cursor = store_->Scan(space, start, end);
    if (space != space_) return cursor;
    return std::make_unique<CountingCursor>(std::move(cursor), count_);
  }
  std::unique_ptr<Cursor> ScanReverse(Space space, absl::string_view start,
                                      absl::string_view end) const override {
    return store_->ScanReverse(space, start, end);
  }

 private:
  class CountingCursor : public Cursor {
   public:
    CountingCursor(std::unique_ptr<Cursor> cursor, size_t* count)
        : cursor_(std::move(cursor)), count_(count) {
      if (cursor_->Valid()) ++*count_;
    }
    bool Valid() const override { return cursor_->Valid(); }
    void Next() override {
      cursor_->Next();
      if (cursor_->Valid()) ++*count_;
    }
    absl::string_view key() const override { return cursor_->key(); }
    absl::string_view value() const override { return cursor_->value(); }
    absl::Status status() const override { return cursor_->status(); }

   private:
    const std::unique_ptr<Cursor> cursor_;
    size_t* const count_;
  };

  const StoreReader* const store_;
  const Space space_;
  size_t* const count_;
};

}  // namespace lamppost::kv::testing

#endif  // LAMPPOST_SERVICES_KV_CORE_TESTING_TABLE_STORE_H_
