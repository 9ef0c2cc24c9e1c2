#include "clients/cli/bulk/redis_connection.h"

#include "absl/strings/str_cat.h"
#include "gmock/gmock.h"
#include "gtest/gtest.h"

namespace lamppost::cli {
namespace {

TEST(RedisUrlTest, ParsesAllParts) {
  const auto parts = [](const char* text) {
    const absl::StatusOr<RedisUrl> url = ParseRedisUrl(text);
    if (!url.ok()) return url.status().ToString();
    return absl::StrCat(url->user, "|", url->password, "|", url->address.HostPort(), "|",
                        url->database.value_or(-1));
  };
  EXPECT_EQ(parts("redis://cache"), "||cache:6379|-1");
  EXPECT_EQ(parts("redis://[::1]/"), "||[::1]:6379|-1");
  EXPECT_EQ(parts("redis://:secret@cache:7000/0"), "|secret|cache:7000|0");
  EXPECT_EQ(parts("redis://app@[::1]:7000/3"), "app||[::1]:7000|3");
  EXPECT_EQ(parts("redis://app:a:b@c/%25%2@cache"), "app|a:b@c/%%2|cache:6379|-1");
}

TEST(RedisUrlTest, RejectsOtherTextsWithoutRepeatingThePassword) {
  for (const char* text : {"secret.jsonl", "https://:secret@cache", "redis://:secret@", "redis://app:secret",
                           "redis://:secret@cache/x", "redis://:secret@cache/-1"}) {
    const absl::Status status = ParseRedisUrl(text).status();
    EXPECT_TRUE(absl::IsInvalidArgument(status)) << text;
    EXPECT_THAT(status.ToString(), ::testing::Not(::testing::HasSubstr("secret")));
  }
}

}  // namespace
}  // namespace lamppost::cli
