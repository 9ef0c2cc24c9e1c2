#include "services/kv/redis/session/output_buffer.h"

#include <gtest/gtest.h>

namespace lamppost::kv::redis {
namespace {

class OutputBufferTest : public ::testing::Test {
 protected:
  OutputBufferTest() {
    for (uint64_t fsync = 1; fsync <= 9; ++fsync) route_.AddCommit({{HashOfKey("k")}, fsync}, Route());
  }
  void Confirm(uint64_t commit_number, uint64_t route_version = 0) {
    Route route;
    route.version = route_version;
    route_.Publish(route, /*lease_ends_ms=*/UINT64_MAX, {});
    route_.Confirm(commit_number, Clearance());
  }
  void Append(const std::string& bytes, uint64_t commit_number) {
    output_.tail()->append(bytes);
    output_.HoldFor(commit_number);
  }

  PublishedRoute route_;
  OutputBuffer output_{&route_, /*route_version=*/0};
};

TEST_F(OutputBufferTest, LaterOutputNeitherDelaysNorJoinsHeldOutput) {
  Confirm(4);
  Append("first", 5);
  EXPECT_EQ(output_.BeginWrite(), "");
  Append("second", 6);
  Append("third", 5);
  Confirm(5);
  EXPECT_EQ(output_.BeginWrite(), "first");
  output_.EndWrite(/*keeps_buffer=*/true);
  EXPECT_EQ(output_.BeginWrite(), "");
  EXPECT_TRUE(output_.IsHeld());
  Confirm(6);
  EXPECT_EQ(output_.BeginWrite(), "secondthird");
}

TEST_F(OutputBufferTest, AnotherRouteSendsNothing) {
  Append("reply", 5);
  Confirm(9, /*route_version=*/1);
  EXPECT_EQ(output_.BeginWrite(), "");
}

}  // namespace
}  // namespace lamppost::kv::redis
