// For tests: a store whose versions have timestamps that the test chooses.
#ifndef LAMPPOST_SERVICES_KV_SERVER_TESTING_WRITTEN_STORE_H_
#define LAMPPOST_SERVICES_KV_SERVER_TESTING_WRITTEN_STORE_H_

#include <cstdint>
#include <string>

#include "gtest/gtest.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/table.h"
#include "services/storage/testing/memory_storage.h"

namespace lamppost::kv::testing {

class WrittenStore {
 public:
  explicit WrittenStore(uint64_t log_bytes_max) : table_(&storage_, &state_, log_bytes_max) {}

  // Commits a value for the key, and raises the version vector to its timestamp.
  void Write(const Timestamp& timestamp, const std::string& key) {
    Version version;
    version.timestamp = timestamp;
    version.value = Value{Value::Kind::kText, "v"};
    EXPECT_TRUE(table_.Apply(key, version, Arrival()).ok());
    state_.version_vector.Raise(timestamp.origin, timestamp.counter);
    WriteBatch batch;
    table_.WriteTo(&batch);
    batch.Put(Space::kMeta, std::string(kStateKey), EncodeState(state_));
    EXPECT_TRUE(storage_.Commit(batch, Durability::kSync).ok());
    table_.Committed();
  }

  const State& state() const { return state_; }
  MemoryStorage* storage() { return &storage_; }

 private:
  MemoryStorage storage_;
  State state_;
  Table table_;
};

}  // namespace lamppost::kv::testing

#endif  // LAMPPOST_SERVICES_KV_SERVER_TESTING_WRITTEN_STORE_H_
