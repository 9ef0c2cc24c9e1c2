#include "tests/oracle/oracle.h"

#include <string>
#include <utility>

#include "gtest/gtest.h"

namespace lamppost::oracle {
namespace {

Timestamp At(uint64_t counter, const char* node) {
  return {counter, {node, 1}};
}

kv::Value Text(std::string text) {
  return {kv::Value::Kind::kText, std::move(text)};
}

class OracleTest : public ::testing::Test {
 protected:
  // Adds an acknowledged write of the key "k".
  void Add(Write write) {
    write.key = "k";
    write.received = write.past;
    oracle_.Acknowledge(oracle_.Add(std::move(write)));
  }
  void Put(const Timestamp& timestamp, const std::string& text, uint64_t expires_unix_ms = 0) {
    Add({.timestamp = timestamp,
         .changes = {{"k", Text(text)}},
         .clears_key = true,
         .expires_unix_ms = expires_unix_ms});
  }
  size_t Losses(const std::vector<Content>& data = {}, const std::vector<Content>& ledger = {}) const {
    return oracle_.Judge(data, ledger, all_exemptions_).losses.size();
  }

  const kv::VersionVector knows_first_ = {{{"A", 1}, 1}};
  const Content first_ = {"k", Text("first"), At(1, "A")};
  const std::set<std::string> all_exemptions_ = Oracle::Exemptions();
  Oracle oracle_;
};

TEST_F(OracleTest, NeedsTheContentOfALoserInTheLedger) {
  Put(At(1, "A"), "first");
  EXPECT_EQ(Losses(), 1);
  EXPECT_EQ(Losses({}, {{"k", Text("other"), At(1, "A")}}), 1);
  EXPECT_EQ(Losses({}, {first_}), 0);
  EXPECT_EQ(Losses({first_}), 0);
}

TEST_F(OracleTest, CountsARemovalOnlyIfItsNodeShowedTheValue) {
  Put(At(1, "A"), "first");
  Add({.timestamp = At(2, "B"), .clears_key = true, .past = knows_first_});
  EXPECT_EQ(Losses(), 1);
  Add({.timestamp = At(3, "C"), .clears_key = true, .shown = {first_}, .past = knows_first_});
  EXPECT_EQ(Losses(), 0);
  oracle_.NoteUndo("k", "C", 3);
  EXPECT_EQ(Losses(), 1);
}

TEST_F(OracleTest, ExemptsARemovalWhoseSessionHasALaterWriteOfTheKey) {
  const auto delete_with_session = [this](const Timestamp& timestamp, const kv::VersionVector& session) {
    oracle_.Add(
        {.timestamp = timestamp, .key = "k", .clears_key = true, .session = session, .past = session});
  };
  Put(At(1, "A"), "first");
  Add({.timestamp = At(2, "B"), .sets_expiry = true});
  delete_with_session(At(3, "D"), {{{"B", 1}, 2}});
  EXPECT_EQ(Losses(), 1) << "B's write is concurrent, and so is the removal";
  Add({.timestamp = At(2, "C"), .sets_expiry = true, .past = knows_first_});
  delete_with_session(At(4, "D"), {{{"C", 1}, 2}});
  EXPECT_EQ(Losses(), 0);
}

TEST_F(OracleTest, AnEarlyExpiryExcusesOnlyAValueThatHadExpiredAtItsNode) {
  Put(At(1, "A"), "first", /*expires_unix_ms=*/100);
  Add({.timestamp = At(2, "B"), .sets_expiry = true, .unix_ms = 50, .shown = {first_}, .past = knows_first_});
  oracle_.NoteClock(200);
  oracle_.NoteEarlyExpiry("k", knows_first_, /*unix_ms=*/99);
  oracle_.NoteEarlyExpiry("k", {{{"A", 1}, 1}, {{"B", 1}, 2}}, /*unix_ms=*/150);
  EXPECT_EQ(Losses(), 1);
  oracle_.NoteEarlyExpiry("k", knows_first_, /*unix_ms=*/100);
  EXPECT_EQ(Losses(), 0);
}

TEST_F(OracleTest, ChecksTheSumOfIncrements) {
  Put(At(1, "A"), "10");
  Add({.timestamp = At(2, "A"), .changes = {{.place = "k", .delta = 1}}});
  Add({.timestamp = At(2, "B"), .changes = {{.place = "k", .delta = 5}}});
  EXPECT_EQ(Losses({{"k", Text("16"), At(3, "A"), {At(2, "A"), At(2, "B")}}}), 0);
  EXPECT_EQ(Losses({{"k", Text("15"), At(3, "A"), {At(2, "B")}}}), 1);
  EXPECT_EQ(Losses({{"k", Text("15"), At(3, "A"), {At(2, "A"), At(2, "B")}}}), 3);
}

TEST_F(OracleTest, IgnoresAnExpiryThatAClientHasReplaced) {
  Put(At(1, "A"), "first", /*expires_unix_ms=*/100);
  EXPECT_EQ(Losses(), 1);
  oracle_.NoteClock(100);
  EXPECT_EQ(Losses(), 0);
  Add({.timestamp = At(2, "B"),
       .sets_expiry = true,
       .expires_unix_ms = 500,
       .shown = {first_},
       .past = knows_first_});
  EXPECT_EQ(Losses(), 1);
}

TEST_F(OracleTest, ExemptsOnlyTheWritesOfALostDiskOrADroppedEntry) {
  Put(At(1, "A"), "first");
  Put(At(1, "B"), "second");
  Put(At(1, "C"), "third");
  oracle_.NoteDropped(first_);
  EXPECT_EQ(Losses(), 2);
  oracle_.NoteDiskLoss({{{"A", 1}, 1}, {{"C", 1}, 1}});
  Put(At(2, "B"), "fourth");
  const Verdict verdict = oracle_.Judge({}, {}, all_exemptions_);
  EXPECT_EQ(verdict.losses.size(), 2);
  EXPECT_EQ(verdict.exemptions.at("full-ledger"), 1);
  EXPECT_EQ(verdict.exemptions.at("lost-disk"), 1);
}

}  // namespace
}  // namespace lamppost::oracle
