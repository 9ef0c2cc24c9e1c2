#include <gtest/gtest.h>

#include <set>
#include <string>
#include <vector>

#include "services/common/text.h"
#include "services/kv/core/value/databases.h"
#include "services/kv/redis/protocol/glob.h"
#include "services/kv/redis/protocol/request_parser.h"

namespace lamppost::kv::redis {
namespace {

using std::string_literals::operator""s;

// Returns the requests; after an error, the last one is its message.
std::vector<Request> ParseInPieces(absl::string_view text, size_t piece_bytes) {
  RequestParser parser;
  std::vector<Request> requests;
  for (size_t start = 0; start < text.size(); start += piece_bytes) {
    for (absl::string_view piece = text.substr(start, piece_bytes); !piece.empty();) {
      const absl::StatusOr<std::optional<Request>> request = parser.Parse(&piece, RequestLimits());
      if (request.ok() && !*request) continue;
      requests.push_back(request.ok() ? **request : Request{std::string(request.status().message())});
      if (!request.ok()) return requests;
    }
  }
  return requests;
}

TEST(RequestParser, GivesTheSameRequestsHoweverTheyAreSplit) {
  const std::string text =
      "*2\r\n$3\r\na\r\n\r\n$0\r\n\r\n\r\n*0\r\nset 'it\\'s' \"\\x00\\n\"\n*1\r\n$-1\r\n";
  const std::vector<Request> expected = {
      {"a\r\n", ""}, {"set", "it's", "\0\n"s}, {"Protocol error: invalid bulk length"}};
  for (size_t bytes = 1; bytes <= text.size(); ++bytes)
    EXPECT_EQ(ParseInPieces(text, bytes), expected) << bytes;
}

TEST(RequestParser, ReservesNoMemoryForAnnouncedLengths) {
  RequestParser parser;
  absl::string_view text = "*1000000\r\n$16000000\r\nabc";
  ASSERT_TRUE(parser.Parse(&text, RequestLimits()).ok());
  EXPECT_LT(parser.bytes(), 100u);
}

TEST(Databases, GiveEachKeyAValidNameOfItsOwn) {
  std::set<std::string> stored_keys;
  for (const int database : {0, 1, 15}) {
    for (const std::string& name :
         {""s, "a"s, "%"s, "%00"s, "\0"s, "\xff"s, "\xc3\xa4"s, "@db0/"s, "@db1/a"s, "@db16/a"s}) {
      const std::string stored = StoredKey(database, name);
      EXPECT_TRUE(!stored.empty() && IsUtf8(stored) && stored.find('\0') == std::string::npos) << stored;
      EXPECT_TRUE(stored_keys.insert(stored).second) << stored;
      const std::optional<DatabaseKey> key = ParseStoredKey(stored);
      EXPECT_TRUE(key && key->database == database && key->name == name) << stored;
    }
  }
  EXPECT_EQ(StoredKey(0, "100%"), "100%");
  EXPECT_FALSE(ParseStoredKey("@db0/plain"));
}

TEST(Glob, DoesNotBacktrack) {
  std::string stars;
  for (int i = 0; i < 100; ++i) stars += "a*";
  const std::string text(1000, 'a');
  for (const std::string& pattern : {stars, "*" + text.substr(500), "*[" + text + text + "]"}) {
    size_t work = 0;
    const Glob glob(pattern + "[^a]", &work);
    EXPECT_TRUE(glob.Matches(text + "b", &work));
    work = 0;
    EXPECT_FALSE(glob.Matches(text, &work));
    EXPECT_LT(work, 20 * text.size());
  }
}

TEST(Glob, MatchesPatternsOfEveryLength) {
  size_t work = 0;
  for (size_t size = 0; size + 2 <= kPatternBytesMax; ++size) {
    const std::string start(size, 'a');
    EXPECT_TRUE(Glob(start + "?c", &work).Matches(start + "bc", &work)) << size;
    EXPECT_TRUE(Glob(start + "*c", &work).Matches(start + "cbc", &work)) << size;
    EXPECT_TRUE(Glob(start + "*", &work).Matches(start, &work)) << size;
    EXPECT_FALSE(Glob(start + "*c", &work).Matches(start + "cb", &work)) << size;
    EXPECT_FALSE(Glob(start, &work).Matches(start + "a", &work)) << size;
  }
}

}  // namespace
}  // namespace lamppost::kv::redis
