#include "clients/cli/recovery/rescue_plan.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "services/kv/core/store/undo_log.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/element.h"

namespace lamppost::cli {
namespace {

using ::testing::ElementsAre;
using ::testing::IsEmpty;

// The store of A has the writes up to the counter 20, and the node B those up to 10.
class RescuePlanTest : public ::testing::Test {
 protected:
  RescuePlanTest() {
    state_.incarnation = a_.incarnation;
    state_.version_vector = {{a_, 20}, {node_.origin, 1}};
    state_.undoable_writes = {{a_, 20}};
    state_.max_write = state_.final_undoable_counter = 20;
  }

  kv::Version At(uint64_t counter, std::string text = "") const {
    kv::Version version;
    version.timestamp = {counter, a_};
    version.value = kv::Value{kv::Value::Kind::kText, std::move(text)};
    return version;
  }
  std::string RecordOf(const kv::Version& version) { return encoder_.Encode(version, {}); }
  static std::string Entry(uint64_t id) {
    return kv::EncodeElementKey({"stream", kv::Value::Kind::kStream, kv::StreamEntryName(id)});
  }
  // Gives the key the unconfirmed value 102, after the acknowledged value 101.
  void WriteUnconfirmed() {
    state_.final_undoable_counter = 15;
    kv::UndoLog log;
    log.AddWrite("id", 20, RecordOf(At(15, "101")));
    log.WriteTo(&meta_);
    stored_["id"] = RecordOf(At(20, "102"));
  }

  RescuePlan::Result Plan() {
    RescuePlan plan(node_, &store_);
    for (const auto& [key, version] : held_) plan.AddHeld(key, version);
    plan.AddStored({kv::Space::kMeta, kv::kStateKey, kv::EncodeState(state_), false});
    for (const auto& write : meta_.operations())
      plan.AddStored({kv::Space::kMeta, write.key, *write.value, false});
    for (const auto& [key, record] : stored_) plan.AddStored({kv::Space::kData, key, record, false});
    return plan.Finish();
  }

  const Origin a_ = {"A", 1};
  RescuePlan::Node node_ = {{"B", 2}, {{a_, 10}, {{"B", 2}, 1}}};
  Versions held_;
  kv::State state_;
  kv::RecordEncoder encoder_{&state_.dictionary};
  kv::WriteBatch meta_;
  std::map<std::string, std::string> stored_;
  ReadableStore store_;
};

TEST_F(RescuePlanTest, AnUnconfirmedWriteGivesWayToTheAcknowledgedOneBeforeIt) {
  WriteUnconfirmed();
  const RescuePlan::Result result = Plan();
  ASSERT_EQ(result.versions.size(), 1u);
  EXPECT_EQ(result.versions[0].version.value->bytes, "101");
  EXPECT_THAT(result.shortcomings.unconfirmed, ElementsAre("id"));
}

TEST_F(RescuePlanTest, KeepsAWriteThatAnEarlierIncarnationOfTheNodeMayHaveConfirmed) {
  WriteUnconfirmed();
  node_.origin.incarnation = 3;
  const RescuePlan::Result result = Plan();
  ASSERT_EQ(result.versions.size(), 1u);
  EXPECT_EQ(result.versions[0].version.value->bytes, "102");
}

TEST_F(RescuePlanTest, ElementsGetAHeaderIfTheirsIsUnreadable) {
  stored_ = {{Entry(5), RecordOf(At(12))}, {Entry(7), RecordOf(At(14))}};
  store_.mutable_gaps()->push_back({"s", "t"});
  const RescuePlan::Result result = Plan();
  ASSERT_EQ(result.versions.size(), 3u);
  const auto& [key, header] = result.versions[1];
  ASSERT_TRUE(key == "stream" && header.IsHeader() && kv::IsValidVersionOf(key, header));
  EXPECT_EQ(kv::AmendmentsOf(header).stream.last_id, 7);
  EXPECT_THAT(result.shortcomings.affected, ElementsAre("stream"));
}

TEST_F(RescuePlanTest, AMissingKeyCountsAsDeletedUnlessTheDamageMayHideIt) {
  state_.gc_watermark = {{a_, 18}};
  held_ = {{"deleted", At(5)}, {"hidden", At(5)}, {"kept", At(5)}, {"unknown to the store", At(5)}};
  held_["unknown to the store"].timestamp.origin = node_.origin;
  stored_["kept"] = RecordOf(At(5));
  store_.mutable_gaps()->push_back({"g", "i"});
  const RescuePlan::Result result = Plan();
  ASSERT_EQ(result.versions.size(), 1u);
  const auto& [key, tombstone] = result.versions[0];
  EXPECT_TRUE(key == "deleted" && tombstone.IsTombstone() && tombstone.Knew(At(5).timestamp));
  EXPECT_THAT(result.shortcomings.affected, ElementsAre("hidden"));
}

TEST_F(RescuePlanTest, RewritesTheAmendedValuesThatTheNodeMayRemoveByItself) {
  kv::Amendments amendments;
  amendments.additions = {At(5).timestamp};
  kv::Version header = At(5);
  header.value->kind = kv::Value::Kind::kSet;
  header.amendments = kv::EncodeAmendments(amendments);
  kv::Version removal;
  removal.timestamp = {30, node_.origin};
  removal.replaces_expired = true;
  held_ = {
      {"empty", header}, {"expires", header}, {"removed", removal}, {"replaced", removal}, {"stays", header}};
  held_["expires"].expires_unix_ms = 1;
  for (const char* key : {"expires", "stays"})
    held_[kv::EncodeElementKey({key, kv::Value::Kind::kSet, "member"})] = At(5);
  node_.key_gc_watermark = {{node_.origin, 25}};
  header.timestamp.counter = 15;
  for (const char* key : {"collected", "empty", "expires", "removed", "stays"})
    stored_[key] = RecordOf(header);
  stored_["replaced"] = RecordOf(At(15));
  const RescuePlan::Result result = Plan();
  EXPECT_THAT(result.rewritten, ElementsAre("collected", "empty", "expires", "removed"));
  EXPECT_EQ(result.versions.size(), 2u);
  EXPECT_THAT(result.shortcomings.concurrent, IsEmpty());
}

TEST_F(RescuePlanTest, IsTooLateAfterAWriteOfAClientThatTheStoreDoesNotKnow) {
  node_.client_writes = {{a_, 10}, {node_.origin, 1}};
  EXPECT_FALSE(Plan().is_too_late);
  node_.version_vector.Raise(node_.origin, 2);
  node_.client_writes.Raise(node_.origin, 2);
  EXPECT_TRUE(Plan().is_too_late);
}

TEST_F(RescuePlanTest, NamesAWriteWhoseOriginIsUnreadable) {
  stored_["key"] = RecordOf(At(15));
  state_.dictionary = {};
  const RescuePlan::Result result = Plan();
  EXPECT_THAT(result.versions, IsEmpty());
  EXPECT_THAT(result.shortcomings.undecodable, ElementsAre("key"));
}

}  // namespace
}  // namespace lamppost::cli
