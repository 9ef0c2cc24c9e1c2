#include "services/kv/core/store/page_tree.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <map>
#include <random>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "services/storage/testing/memory_storage.h"

namespace lamppost::kv {
namespace {

class PageTreeTest : public ::testing::Test {
 protected:
  using Model = std::map<std::string, std::string>;
  using Entries = std::vector<std::pair<std::string, std::string>>;

  struct CountingStorage : MemoryStorage {
    absl::StatusOr<std::optional<std::string>> Get(Space space, absl::string_view key) const override {
      ++reads;
      return MemoryStorage::Get(space, key);
    }
    mutable size_t reads = 0;
  };

  void Open(size_t page_bytes) { tree_ = PageTree({&store_, page_bytes, &spare_bytes_}, "t", tree_.state()); }
  // Returns the size of the batch.
  size_t Commit() {
    WriteBatch batch;
    tree_.WriteTo(&batch);
    EXPECT_TRUE(store_.Commit(batch, Durability::kInterval).ok());
    return batch.bytes();
  }
  void Put(const std::string& key) { ASSERT_TRUE(tree_.Put(key, "", PageTree::Weight::kCounted).ok()); }

  static Entries Walked(const PageTree& tree, const KeyRange& range, Direction direction, uint64_t skips,
                        size_t count_max = SIZE_MAX) {
    Entries entries;
    const auto visit = [&](absl::string_view key, absl::string_view value) {
      entries.emplace_back(key, value);
      return entries.size() < count_max;
    };
    EXPECT_EQ(tree.Walk(range, direction, skips, visit), absl::OkStatus());
    return entries;
  }

  // The keys from "c" on are counted. Some keys are longer than a page, and differ only at their ends.
  std::string RandomKey() {
    std::string key = random_() % 3 == 0 ? "a" : "c";
    key.append(random_() % 4 == 0 ? 300 : 0, '5');
    return absl::StrCat(key, random_() % 300);
  }

  void ChangeBoth(bool removes, PageTree* tree, Model* model) {
    std::string key = RandomKey();
    if (const auto next = model->lower_bound(key); removes && next != model->end() && random_() % 8 != 0)
      key = next->first;
    const auto old = model->extract(key);
    const auto expected = old.empty() ? std::nullopt : std::make_optional(old.mapped());
    ASSERT_EQ(tree->Find(key).value(), expected);
    if (removes) {
      ASSERT_EQ(tree->Remove(key).value(), expected);
      return;
    }
    const size_t bytes = random_() % 10 == 0 ? 200 : random_() % 8;
    const std::string& value = (*model)[key] = std::string(bytes, static_cast<char>(random_()));
    const auto weight = key < "c" ? PageTree::Weight::kUncounted : PageTree::Weight::kCounted;
    ASSERT_EQ(tree->Put(key, value, weight).value(), expected);
  }

  void Compare(const PageTree& tree, const Model& model) {
    ASSERT_EQ(Walked(tree, {"", "z"}, Direction::kForward, 0), Entries(model.begin(), model.end()));
    const KeyRange range{RandomKey(), RandomKey()};
    ASSERT_EQ(static_cast<ptrdiff_t>(tree.CountFrom(range.start).value()),
              std::distance(model.lower_bound(std::max<std::string>(range.start, "c")), model.end()));
    Entries within(model.lower_bound(range.start), model.lower_bound(std::max(range.start, range.end)));
    for (const Direction direction : {Direction::kForward, Direction::kBackward}) {
      const size_t skips = range.start < "c" ? 0 : random_() % (within.size() + 3);
      ASSERT_EQ(Walked(tree, range, direction, skips),
                Entries(within.begin() + std::min(skips, within.size()), within.end()));
      std::ranges::reverse(within);
    }
  }

  std::mt19937 random_{1};
  CountingStorage store_;
  size_t spare_bytes_ = 0;
  PageTree tree_{{&store_, 1024}, "t", {}};
};

TEST_F(PageTreeTest, BehavesAsAMapWhileItGrowsAndShrinks) {
  Model model;
  for (int round = 0; round < 800 && !HasFailure(); ++round) {
    const bool shrinks = round / 50 % 2 == 1;
    Open(round / 130 % 2 == 0 ? 64 : 200);
    spare_bytes_ = random_() % 2000;
    for (int i = 0; i < 20; ++i) ChangeBoth((random_() % 8 == 0) != shrinks, &tree_, &model);
    PageTree fork = tree_.Fork();
    Model forked = model;
    for (int i = 0; i < 20; ++i) ChangeBoth(random_() % 2 == 0, &fork, &forked);
    Compare(fork, forked);
    Compare(tree_, model);
    Commit();
  }
  for (const auto& [key, value] : model) ASSERT_TRUE(tree_.Remove(key).ok());
  Commit();
  EXPECT_EQ(tree_.state().root, "");
  EXPECT_FALSE(store_.Scan(Space::kIndex, "", "")->Valid());
}

TEST_F(PageTreeTest, NeitherRanksNorRemovedEntriesCostManyReads) {
  for (int i = 100'000; i < 150'000; ++i) Put(absl::StrCat(i));
  Commit();
  EXPECT_EQ(tree_.CountFrom("125000").value(), 25'000u);
  EXPECT_EQ(Walked(tree_, {"", "z"}, Direction::kForward, 25'000, 1), (Entries{{"125000", ""}}));
  EXPECT_LE(store_.reads, 9u);
  for (int i = 100'000; i < 150'000; ++i) ASSERT_TRUE(i % 500 == 0 || tree_.Remove(absl::StrCat(i)).ok());
  Commit();
  store_.reads = 0;
  EXPECT_EQ(Walked(tree_, {"", "z"}, Direction::kForward, 0).size(), 100u);
  EXPECT_LE(store_.reads, 5u);
}

TEST_F(PageTreeTest, AChangeDoesNotRewriteItsLargeNeighbours) {
  for (int i = 0; i < 40; ++i) Put(absl::StrCat(std::string(100'000, 'm'), i));
  Commit();
  for (const char* const key : {"a", "mm", "z"}) Put(key);
  EXPECT_LT(Commit() + tree_.state().root.size(), 5000u);
}

TEST_F(PageTreeTest, DamagedRecordsCauseNothingWorseThanDataLoss) {
  Open(64);
  Model model;
  for (int i = 0; i < 60; ++i) ChangeBoth(/*removes=*/false, &tree_, &model);
  WriteBatch sound;
  tree_.WriteTo(&sound);
  size_t errors = 0;
  for (int round = 0; round < 1000; ++round) {
    WriteBatch damaged = sound;
    auto [space, record_key, bytes] = sound.operations()[random_() % sound.operations().size()];
    const size_t offset = random_() % bytes->size();
    (*bytes)[offset] = static_cast<char>(random_() % 64);
    damaged.Put(space, record_key, *bytes);
    ASSERT_TRUE(store_.Commit(damaged, Durability::kInterval).ok());
    PageTree tree = tree_.Fork();
    absl::Status status = tree.Walk({"", "z"}, Direction::kBackward, 0, [](auto, auto) { return true; });
    for (const auto& [key, value] : model) status.Update(tree.Remove(key).status());
    ASSERT_TRUE(status.ok() || absl::IsDataLoss(status)) << status;
    errors += status.ok() ? 0 : 1;
  }
  EXPECT_GT(errors, 100u);
}

}  // namespace
}  // namespace lamppost::kv
