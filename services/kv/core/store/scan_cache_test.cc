#include "services/kv/core/store/scan_cache.h"

#include <map>
#include <random>

#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"
#include "services/storage/testing/memory_storage.h"

namespace lamppost::kv {
namespace {

class ScanCacheTest : public ::testing::Test {
 protected:
  class Storage : public MemoryStorage {
   public:
    std::unique_ptr<Cursor> ScanReverse(Space space, absl::string_view start,
                                        absl::string_view end) const override {
      ++reverse_scans;
      return MemoryStorage::ScanReverse(space, start, end);
    }
    mutable int reverse_scans = 0;
  };
  using Changes = std::map<std::string, std::optional<std::string>>;

  static std::string KeyAt(size_t number) { return absl::StrCat(absl::Dec(number, absl::kZeroPad5)); }
  void Commit(const Changes& changes) {
    WriteBatch batch;
    for (const auto& [key, value] : changes)
      value ? batch.Put(Space::kIndex, key, *value) : batch.Remove(Space::kIndex, key);
    cache_.Apply(batch.operations());
    ASSERT_TRUE(storage_.Commit(batch, Durability::kSync).ok());
  }

  Storage storage_;
  ScanCache cache_{&storage_};
};

TEST_F(ScanCacheTest, PopsRarelyScanTheStore) {
  Changes queue;
  for (size_t i = 0; i < 1000; ++i) queue[KeyAt(i)] = "job";
  Commit(queue);
  for (size_t i = 1000; i-- > 0;) {
    ASSERT_EQ(cache_.ScanReverse(Space::kIndex, "0", "1")->key(), KeyAt(i));
    Commit({{KeyAt(i), std::nullopt}});
  }
  EXPECT_FALSE(cache_.ScanReverse(Space::kIndex, "0", "1")->Valid());
  EXPECT_LE(storage_.reverse_scans, 10);
}

// Several cursors are open at once, and share their windows.
TEST_F(ScanCacheTest, ScansEqualThoseOfTheStore) {
  std::mt19937 random(1);
  const auto key = [&] { return KeyAt(random() % 2000); };
  for (int round = 0; round < 600; ++round) {
    Changes changes;
    for (size_t left = random() % 60; left > 0; --left) {
      std::optional<std::string>& value = changes[key()];
      if (random() % 3 != 0) value = absl::StrCat(round, std::string(random() % 50 == 0 ? 9000 : 1, 'x'));
    }
    Commit(changes);
    std::vector<std::pair<std::unique_ptr<Cursor>, std::unique_ptr<Cursor>>> cursors;
    for (int i = 0; i < 4; ++i) {
      const auto scan = random() % 2 == 0 ? &StoreReader::Scan : &StoreReader::ScanReverse;
      const std::string start = KeyAt(random() % 40 * 50);
      const std::string end = KeyAt(random() % 41 * 50);
      cursors.emplace_back((cache_.*scan)(Space::kIndex, start, end),
                           (storage_.*scan)(Space::kIndex, start, end));
    }
    for (size_t left = random() % (round % 4 == 0 ? 2000 : 20); left > 0; --left) {
      const auto& [cached, stored] = cursors[random() % cursors.size()];
      ASSERT_EQ(cached->Valid(), stored->Valid()) << "round " << round;
      if (!stored->Valid()) continue;
      ASSERT_EQ(cached->key(), stored->key()) << "round " << round;
      ASSERT_EQ(cached->value(), stored->value()) << "round " << round;
      cached->Next();
      stored->Next();
    }
  }
}

}  // namespace
}  // namespace lamppost::kv
