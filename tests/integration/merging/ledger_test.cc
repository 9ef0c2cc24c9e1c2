// The conflict ledger holds only what a person would want back, and a prefix selects its entries.
#include <string>

#include "tests/integration/merging/fixture.h"

namespace lamppost::testing {
namespace {

using ::testing::ElementsAre;
using ::testing::IsEmpty;
using ::testing::SizeIs;
using ::testing::UnorderedElementsAre;

class Ledger : public MergingTest {
 protected:
  void SetUp() override { Start({"A", "B"}, "hybrid"); }

  // With the hybrid clock, this makes the following writes win.
  void LetTimePass() { absl::SleepFor(absl::Milliseconds(50)); }

  void CauseConflicts(const std::string& prefix, int count) {
    Isolate("A");
    ASSERT_OK(client("A")->Fill(prefix, count, "a"));
    LetTimePass();
    ASSERT_OK(client("B")->Fill(prefix, count, "b"));
    Heal();
  }
};

TEST_F(Ledger, KeepsNeitherEqualValuesNorExpiredLosers) {
  Isolate("A");
  const absl::Time expiry = absl::Now() + absl::Milliseconds(200);
  Put("A", "equal", "same", "ttl {seconds: 3600}");
  Put("A", "expired", "a", ExpiresAt(expiry));
  Put("A", "wanted", "a", "ttl {seconds: 3600}");
  Call("A", &Kv::Delete, "key: 'deleted'");
  LetTimePass();
  Put("B", "equal", "same");
  Put("B", "expired", "b");
  Put("B", "wanted", "b");
  Call("B", &Kv::Delete, "key: 'deleted'");
  SleepUntil(expiry);
  Heal();
  for (const char* id : {"A", "B"}) EXPECT_THAT(Conflicts(id), ElementsAre("wanted: a lost to b"));
}

TEST_F(Ledger, EntryEndsWhenBothValuesHaveExpired) {
  std::vector<std::string> before;
  std::string prefix;
  RunBeforeExpiry([&](absl::Time expiry) {
    prefix += "x/";
    Isolate("A");
    Put("A", prefix + "both", "a", ExpiresAt(expiry));
    Put("A", prefix + "loser", "a", ExpiresAt(expiry));
    Put("A", prefix + "winner", "a");
    LetTimePass();
    Put("B", prefix + "both", "b", ExpiresAt(expiry));
    Put("B", prefix + "loser", "b");
    Put("B", prefix + "winner", "b", ExpiresAt(expiry));
    Heal();
    before = Conflicts("A", "prefix: '" + prefix + "'");
  });
  EXPECT_THAT(before, SizeIs(3));
  for (const char* id : {"A", "B"}) {
    EXPECT_THAT(Conflicts(id, "prefix: '" + prefix + "'"),
                UnorderedElementsAre(prefix + "loser: a lost to b", prefix + "winner: a lost to b"));
    EXPECT_OK(WaitFor("the status to count only the listed conflicts", kPatience,
                      [&] { return Call(id, &Kv::Status).ledger_open() == Conflicts(id).size(); }));
  }
}

TEST_F(Ledger, ShowsTheLoserOfTwoConditionalWrites) {
  Isolate("A");
  Put("A", "owner", "a", "condition {exists: false}");
  LetTimePass();
  Put("B", "owner", "b", "condition {exists: false}");
  Heal();
  EXPECT_THAT(Conflicts("A"), ElementsAre("owner: a lost to b"));
}

TEST_F(Ledger, ListsAndResolvesByPrefix) {
  CauseConflicts("cart/", 1030);
  CauseConflicts("carts/", 2);
  CauseConflicts("flag/", 1);
  EXPECT_THAT(Conflicts("A", "prefix: 'cart/'"), SizeIs(1030));
  EXPECT_THAT(Conflicts("A", "prefix: 'cart'"), SizeIs(1032));
  EXPECT_THAT(Conflicts("A", "prefix: 'none'"), IsEmpty());

  const auto first = Call("A", &Admin::ResolveConflict, "prefix: 'cart/' keep_loser: true");
  EXPECT_TRUE(first.has_more());
  const auto second = Call("A", &Admin::ResolveConflict, "prefix: 'cart/' keep_loser: true");
  EXPECT_FALSE(second.has_more());
  EXPECT_EQ(first.resolved() + second.resolved(), 1030u);
  ASSERT_OK(cluster_->WaitConverged());
  EXPECT_THAT(Conflicts("B"), SizeIs(3));
  const std::map<std::string, std::string> everything = client("B")->Everything().value();
  for (const auto& [key, text] : everything) EXPECT_EQ(text, key.substr(0, 5) == "cart/" ? "a" : "b") << key;

  EXPECT_EQ(Call("B", &Admin::ResolveConflict, "prefix: '' keep_winner: true").resolved(), 3u);
  ASSERT_OK(cluster_->WaitConverged());
  EXPECT_THAT(Conflicts("A"), IsEmpty());
  ExpectEverywhere("flag/000000", "b");
}

TEST_F(Ledger, KeepingTheWinnerUndoesNoConcurrentWrite) {
  CauseConflicts("flag/", 1);
  Isolate("A");
  Put("A", "flag/000000", "new");
  LetTimePass();
  Call("B", &Admin::ResolveConflict, "prefix: 'flag/' keep_winner: true");
  Heal();
  ExpectEverywhere("flag/000000", "new");
  EXPECT_THAT(Conflicts("A"), IsEmpty());
}

TEST_F(Ledger, RejectsAPrefixTogetherWithANarrowerScope) {
  constexpr char kInvalid[] = "INVALID_ARGUMENT CONFLICT_SCOPE_INVALID";
  EXPECT_EQ(ErrorOf("A", &Admin::ListConflicts, "prefix: 'a' key: 'ab'"), kInvalid);
  for (const char* fields : {"key: 'ab' keep_winner: true", "value {text: 'v'}",
                             "loser {counter: 1 node_id: 'A' incarnation: 1} keep_loser: true"})
    EXPECT_EQ(ErrorOf("A", &Admin::ResolveConflict, "prefix: 'a' ", fields), kInvalid) << fields;
  EXPECT_EQ(ErrorOf("A", &Admin::ResolveConflict, "keep_winner: true"), "INVALID_ARGUMENT KEY_EMPTY")
      << "a forgotten key must not resolve all conflicts";
}

}  // namespace
}  // namespace lamppost::testing
