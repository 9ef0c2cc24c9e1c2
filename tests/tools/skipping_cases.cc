// Gives run_test.py the real output of the installed GoogleTest.
#include "gtest/gtest.h"

namespace {

TEST(Sample, Skips) {
  GTEST_SKIP() << "no tool";
}
TEST(Sample, Passes) {}
TEST(Sample, DISABLED_Waits) {}

class Stores : public ::testing::TestWithParam<int> {
  void SetUp() override { GTEST_SKIP(); }
};
TEST_P(Stores, Share) {}
INSTANTIATE_TEST_SUITE_P(All, Stores, ::testing::Values(7));

}  // namespace
