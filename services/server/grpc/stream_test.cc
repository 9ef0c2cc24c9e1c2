#include "services/server/grpc/stream.h"

#include <atomic>
#include <string>
#include <thread>
#include <vector>

#include "gtest/gtest.h"

namespace lamppost {
namespace {

class StreamLifecycleTest : public ::testing::Test {
 protected:
  std::vector<std::string> ends_;  // The messages of all statuses that Finish was called with.
  StreamLifecycle lifecycle_{[this](const absl::Status& status) { ends_.emplace_back(status.message()); }};
};

TEST_F(StreamLifecycleTest, AnIdleStreamEndsAtOnceWithTheFirstStatus) {
  EXPECT_TRUE(lifecycle_.IsIdle());
  lifecycle_.Close(absl::CancelledError("first"));
  lifecycle_.Close(absl::CancelledError("second"));
  EXPECT_EQ(ends_, std::vector<std::string>{"first"});
  EXPECT_TRUE(lifecycle_.IsFinished());
  EXPECT_FALSE(lifecycle_.BeginLast());
}

TEST_F(StreamLifecycleTest, CloseWaitsForRunningAndRejectsNewOperations) {
  ASSERT_TRUE(lifecycle_.Begin());
  ASSERT_TRUE(lifecycle_.Begin());
  lifecycle_.Close(absl::CancelledError("end"));
  EXPECT_TRUE(lifecycle_.IsClosing());
  EXPECT_FALSE(lifecycle_.Begin());
  lifecycle_.End();
  EXPECT_FALSE(lifecycle_.IsFinished());
  lifecycle_.End();
  EXPECT_EQ(ends_, std::vector<std::string>{"end"});
}

TEST_F(StreamLifecycleTest, WaitsForACancellationThatStartsAfterClose) {
  ASSERT_TRUE(lifecycle_.Begin());
  lifecycle_.Close(absl::CancelledError("end"));
  ASSERT_TRUE(lifecycle_.BeginLast());
  lifecycle_.End();  // Of the first operation.
  EXPECT_TRUE(ends_.empty());
  lifecycle_.End();
  EXPECT_EQ(ends_.size(), 1u);
}

// Finish leads to OnDone, which deletes the stream while the other thread may still be returning from Close
// or End. AddressSanitizer reports an access after that.
TEST(StreamLifecycleDeletionTest, FinishCallbackMayDeleteTheStream) {
  struct Stream {
    StreamLifecycle lifecycle{[this](const absl::Status&) { delete this; }};
  };
  for (int i = 0; i < 10'000; ++i) {
    auto* const stream = new Stream;
    ASSERT_TRUE(stream->lifecycle.Begin());
    std::atomic<int> ready{0};
    const auto meet = [&ready] {
      ++ready;
      while (ready < 2) std::this_thread::yield();
    };
    std::thread closer([&] {
      meet();
      stream->lifecycle.Close(absl::OkStatus());
    });
    meet();
    stream->lifecycle.End();
    closer.join();
  }
}

}  // namespace
}  // namespace lamppost
