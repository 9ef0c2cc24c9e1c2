// The expected strings and counts are those of Redis 7.0.15.

#include "services/kv/redis/commands/hyperloglog.h"

#include <gtest/gtest.h>

#include <string>
#include <tuple>

#include "absl/strings/escaping.h"
#include "absl/strings/str_cat.h"

namespace lamppost::kv::redis {
namespace {

std::string SparseOf(absl::string_view runs_in_hex) {
  return absl::HexStringToBytes(absl::StrCat("48594c4c010000000000000000000080", runs_in_hex));
}

// All registers have this rank.
std::string DenseOf(int rank) {
  const int four = rank * 0x041041;
  std::string bytes = absl::HexStringToBytes("48594c4c000000000000000000000080");
  for (size_t i = 0; i < 12'288; ++i) bytes.push_back(static_cast<char>(four >> 8 * (i % 3)));
  return bytes;
}

HyperLogLog OfNumbers(int first, int last) {
  HyperLogLog numbers;
  for (int i = first; i <= last; ++i) numbers.Add(absl::StrCat(i));
  return numbers;
}

TEST(HyperLogLogTest, WritesTheBytesOfRedis) {
  HyperLogLog members;
  EXPECT_EQ(members.Encode(), SparseOf("7fff"));
  EXPECT_EQ(members.Count(), 0);
  for (const char* member : {"a", "b", "c", "", "12345678", "a member of more than 16 bytes", "\xff\xfe"})
    EXPECT_TRUE(members.Add(member));
  EXPECT_FALSE(members.Add("a"));
  EXPECT_EQ(members.Encode(), SparseOf("428d8454a28449c080444c8c440f884852844bfb80425a"));
  EXPECT_EQ(members.Count(), 7);
}

TEST(HyperLogLogTest, HasTheCountsAndSizesOfRedis) {
  for (const auto& [members, count, size] : {std::tuple(100, 100, 287u),
                                             {1000, 1001, 1922},
                                             {10'000, 9988, 12'304},
                                             {100'000, 99'562, 12'304},
                                             {1'000'000, 1'009'972, 12'304}}) {
    const HyperLogLog numbers = OfNumbers(1, members);
    EXPECT_EQ(numbers.Count(), count);
    EXPECT_EQ(numbers.Encode().size(), size);
    EXPECT_TRUE(HyperLogLog::Decode(numbers.Encode()) == numbers) << members;
  }
}

TEST(HyperLogLogTest, AMergeIsAUnion) {
  HyperLogLog merged = OfNumbers(1, 600);
  merged.Merge(OfNumbers(400, 1000));
  EXPECT_EQ(merged.Encode(), OfNumbers(1, 1000).Encode());
  merged.Merge(HyperLogLog::Decode(DenseOf(0)).value());
  EXPECT_EQ(merged.Count(), 1001);
  EXPECT_EQ(merged.Encode().size(), 12'304u);
}

// The hash of this member is 2^46, so register 0 gets the rank 33.
TEST(HyperLogLogTest, ARankAbove32NeedsTheDenseEncoding) {
  HyperLogLog members;
  members.Add(absl::HexStringToBytes("fad4f6f1987dd0fa"));
  EXPECT_EQ(members.Encode(), DenseOf(0).replace(16, 1, 1, char{33}));
  EXPECT_EQ(HyperLogLog::Decode(SparseOf("fc7ffe")).value().Encode(), SparseOf("fc7ffe"));
}

TEST(HyperLogLogTest, RejectsAnInvalidHeader) {
  for (const std::string& bytes :
       {std::string(), SparseOf("").substr(0, 15), SparseOf("7fff").replace(3, 1, "X"),
        DenseOf(1).replace(4, 1, "\2"), DenseOf(1) + "x", DenseOf(1).erase(20, 1)}) {
    EXPECT_FALSE(HyperLogLog::HasHeader(bytes));
    EXPECT_FALSE(HyperLogLog::Decode(bytes));
  }
}

TEST(HyperLogLogTest, RejectsRunsThatDoNotCoverExactlyAllRegisters) {
  for (const char* runs : {"", "7f", "7ffe", "7ffe40", "7fff00", "7fff80", "7ffd83", "7fff7fff83"})
    EXPECT_FALSE(HyperLogLog::Decode(SparseOf(runs))) << runs;
  // In 32 bits, the lengths of these runs add up to that of one.
  std::string overflowing = SparseOf("");
  for (int i = 0; i <= 1 << 18; ++i) overflowing += "\x7f\xff";
  EXPECT_FALSE(HyperLogLog::Decode(overflowing));
}

TEST(HyperLogLogTest, AForgedCountSaturates) {
  for (const int rank : {50, 51, 52, 63})
    EXPECT_EQ(HyperLogLog::Decode(DenseOf(rank)).value().Count(), INT64_MAX) << rank;
}

}  // namespace
}  // namespace lamppost::kv::redis
