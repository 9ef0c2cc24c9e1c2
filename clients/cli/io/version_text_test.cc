#include "clients/cli/io/version_text.h"

#include <gtest/gtest.h>

#include "clients/cli/io/json_output.h"

namespace lamppost::cli {
namespace {

TEST(VersionTextTest, ParsesEveryFormThatItPrints) {
  clock::v1::Timestamp version;
  version.set_node_id("db.eu-1");
  version.set_incarnation(uint64_t{2} << 32 | 7);
  for (const uint64_t counter : {uint64_t{17}, uint64_t{1'800'000'000'000'017}}) {
    version.set_counter(counter);
    EXPECT_EQ(ParseVersion(TimestampJson(version).dump(2))->SerializeAsString(), version.SerializeAsString());
    EXPECT_EQ(ParseVersion(Line(*MessageJson(version)))->SerializeAsString(), version.SerializeAsString());
    for (const std::string& text : {VersionText(version), ReadableVersion(version)}) {
      const auto parsed = ParseVersion(text);
      ASSERT_TRUE(parsed.ok()) << parsed.status();
      EXPECT_EQ(parsed->counter(), counter);
      EXPECT_EQ(parsed->node_id(), "db.eu-1");
      EXPECT_EQ(parsed->incarnation(), uint64_t{2} << 32);
    }
  }
  EXPECT_EQ(ReadableVersion(version), "2027-01-15T08:00:00.000017Z@db.eu-1.2");
}

TEST(VersionTextTest, RejectsOtherTexts) {
  for (const char* text : {"", "null", "17", "17.1", "17@A", "17@.1", "17@A.0", "-1@A.1", "1.5@A",
                           "17@\xff.1", "1999-01-01T00:00:00Z@A.1", "{", "{}",
                           R"({"counter":"x","node_id":"A","incarnation":"4294967297"})"}) {
    EXPECT_FALSE(ParseVersion(text).ok()) << text;
  }
}

}  // namespace
}  // namespace lamppost::cli
