#include "services/server/grpc/frame_meter.h"

#include <gtest/gtest.h>

#include <string>

namespace lamppost {
namespace {

constexpr char kHttp2Preface[] = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
constexpr uint64_t kAnyCostUs = 1'000'000'000;
enum MeteredType : char { kDataFrame = 0, kHeadersFrame = 1, kContinuationFrame = 9 };

std::string MeteredFrame(MeteredType type, size_t bytes) {
  std::string frame = {static_cast<char>(bytes >> 16), static_cast<char>(bytes >> 8),
                       static_cast<char>(bytes), type};
  frame.resize(9 + bytes);
  return frame;
}

class FrameMeterTest : public ::testing::Test {
 protected:
  FrameMeterTest() { meter_.Take(kHttp2Preface, kAnyCostUs); }

  FrameMeter meter_;
};

TEST_F(FrameMeterTest, ChargesForFramesAndHeadersHoweverTheBytesAreSplit) {
  const std::string call = MeteredFrame(kHeadersFrame, 300) + MeteredFrame(kDataFrame, 70'000);
  const uint64_t expected_us = 2 * FrameMeter::kFrameUs + 300 * FrameMeter::kByteUs;
  EXPECT_EQ(meter_.Take(call, kAnyCostUs).cost_us, expected_us);
  uint64_t cost_us = 0;
  for (const char& byte : call) cost_us += meter_.Take({&byte, 1}, kAnyCostUs).cost_us;
  EXPECT_EQ(cost_us, expected_us);
}

TEST_F(FrameMeterTest, StopsAtTheBudget) {
  std::string frames;
  for (int i = 0; i < 100; ++i) frames += MeteredFrame(kDataFrame, 0);
  EXPECT_EQ(meter_.Take(frames, 10 * FrameMeter::kFrameUs).bytes, 10u * 9);
  EXPECT_EQ(meter_.Take(MeteredFrame(kHeadersFrame, 10'000), 1000).cost_us, 1000u);
}

TEST_F(FrameMeterTest, NoticesHugeHeadersOfOneCallOnly) {
  for (int i = 0; i < 100; ++i) meter_.Take(MeteredFrame(kHeadersFrame, 16 << 10), kAnyCostUs);
  for (int i = 0; i < 3; ++i) meter_.Take(MeteredFrame(kContinuationFrame, 16 << 10), kAnyCostUs);
  EXPECT_FALSE(meter_.has_huge_headers());
  meter_.Take(MeteredFrame(kContinuationFrame, 1), kAnyCostUs);
  EXPECT_TRUE(meter_.has_huge_headers());
}

}  // namespace
}  // namespace lamppost
