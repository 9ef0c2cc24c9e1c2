#include "services/kv/core/failover/unconfirmed_keys.h"

#include "gtest/gtest.h"

namespace lamppost::kv {
namespace {

class UnconfirmedKeysTest : public ::testing::Test {
 protected:
  UnconfirmedKeysTest() { route_.kind = Route::Kind::kExecute; }

  void Write(absl::string_view key, uint64_t fsync, uint64_t position) {
    keys_.Add({{HashOfKey(key)}, fsync, position}, route_);
  }
  bool Waits(absl::string_view key) const {
    KeySet read;
    key == "*" ? read.AddAll() : read.Add(key);
    return keys_.NumberFor(read) > keys_.confirmed();
  }

  Route route_;
  UnconfirmedKeys keys_;
};

TEST_F(UnconfirmedKeysTest, KeyWaitsForTheDiskAndTheReplicasOfItsLatestWrite) {
  Write("x", 1, 10);
  Write("y", 2, 20);
  Write("x", 3, 30);
  EXPECT_FALSE(Waits("other"));
  keys_.Confirm(1, {.confirmed = 20});
  EXPECT_TRUE(Waits("y"));
  keys_.Confirm(3, {.confirmed = 20});
  EXPECT_FALSE(Waits("y"));
  EXPECT_TRUE(Waits("x"));
  EXPECT_TRUE(Waits("*"));
  keys_.Confirm(3, {.confirmed = 30});
  EXPECT_FALSE(Waits("*"));
}

TEST_F(UnconfirmedKeysTest, NothingWaitsForACommitWithoutKeys) {
  keys_.Add({{}, 1, 10}, route_);
  EXPECT_FALSE(Waits("*"));
}

TEST_F(UnconfirmedKeysTest, AllKeysWaitForThePositionOfANewPrimary) {
  Write("x", 1, 500);
  ++route_.version;
  keys_.Add({{}, 2, 7}, route_);
  keys_.Confirm(1, {.confirmed = 0});
  EXPECT_TRUE(Waits("other"));
  keys_.Confirm(1, {.confirmed = 7});
  EXPECT_FALSE(Waits("*"));
}

}  // namespace
}  // namespace lamppost::kv
