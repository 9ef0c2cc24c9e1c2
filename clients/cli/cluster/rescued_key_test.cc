#include "clients/cli/cluster/rescued_key.h"

#include <gtest/gtest.h>

#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/element.h"

namespace lamppost::cli {
namespace {

// The damaged store has the set {a, b}, added at the counters 5 and 7.
class RescuedSetTest : public ::testing::Test {
 protected:
  static constexpr uint64_t kNowMs = 1000;

  RescuedSetTest() {
    key_.own = Header(7, {});
    for (const auto& [name, counter] : {std::pair("a", 5), std::pair("b", 7)}) {
      kv::Version& version = key_.elements[kv::EncodeElementKey({"k", kv::Value::Kind::kSet, name})].own;
      version.timestamp = At(counter);
      version.value = kv::Value();
    }
  }

  static Timestamp At(uint64_t counter) { return {counter, {"A", 1}}; }
  static kv::Version Header(uint64_t counter, kv::Cutoff cutoff) {
    kv::Amendments amendments;
    amendments.cutoff = std::move(cutoff);
    amendments.created = At(counter);
    amendments.additions = {At(counter)};
    kv::Version header;
    header.timestamp = At(counter);
    header.value = kv::Value{kv::Value::Kind::kSet, ""};
    header.amendments = kv::EncodeAmendments(amendments);
    return header;
  }
  std::string Elements() const {
    std::string text;
    for (const Json& line : LinesOf("k", key_, kNowMs).lines) text += Line(line.at("elements"));
    return text;
  }

  RescuedKey key_;
};

TEST_F(RescuedSetTest, HasAllElementsWithoutItsHeader) {
  key_.own.reset();
  EXPECT_EQ(Elements(), R"(["a","b"])");
}

TEST_F(RescuedSetTest, LacksTheElementsThatEitherHeaderHasEnded) {
  kv::Cutoff deleted;
  deleted.base = At(6);
  kv::Cutoff expired;
  expired.closed.Raise(At(5).origin, 5);
  for (const kv::Cutoff& cutoff : {deleted, expired}) {
    key_.own = Header(7, cutoff);
    key_.ForgetHeld();
    EXPECT_EQ(Elements(), R"(["b"])");
    key_.own = Header(7, {});
    key_.Hold("k", Header(8, cutoff));
    EXPECT_EQ(Elements(), R"(["b"])");
  }
}

TEST_F(RescuedSetTest, HasNoElementsAfterItsExpiry) {
  key_.own->expires_unix_ms = kNowMs;
  EXPECT_EQ(Elements(), "");
}

}  // namespace
}  // namespace lamppost::cli
