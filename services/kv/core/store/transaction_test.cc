#include "services/kv/core/store/transaction.h"

#include <gtest/gtest.h>

#include <functional>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/kv/core/testing/transaction_fixture.h"
#include "services/kv/core/value/key_changes.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {
namespace {

using testing::TransactionTest;

TEST_F(TransactionTest, IncrementsWithChangesOfTheExpiryStillAddUp) {
  Transact(0, {[](Transaction* t) { t->Put("kept", Text("10", kHourMs)); }});
  Settle();
  for (const testing::NodeIndex node : {0, 1}) {
    Transact(node, {[&](Transaction* t) {
               for (const char* key : {"new", "new", "kept"}) ASSERT_TRUE(t->Increment(key, 1).ok());
               t->SetExpiry("new", kHourMs);
               if (node == 0) t->SetExpiry("kept", 0);
             }});
  }
  Settle();
  for (const testing::NodeIndex node : {0, 1}) {
    EXPECT_EQ(Shown(node, "new"), "4 expiring");
    EXPECT_EQ(Shown(node, "kept"), "12");
    EXPECT_EQ(cluster_.replicator(node).ledger().size(), 0u);
  }
}

TEST_F(TransactionTest, ReplacingTheOnlyMemberKeepsAConcurrentOneAndEndsTheExpiry) {
  const auto add = [](Transaction* t, const char* member) {
    t->Open("s", Value::Kind::kSet)->Put(member, {});
  };
  Transact(0, {[&](Transaction* t) {
             add(t, "old");
             t->SetExpiry("s", kHourMs);
           }});
  Settle();
  EXPECT_EQ(Shown(1, "s"), "{old} expiring");
  Transact(0, {[&](Transaction* t) {
             EXPECT_TRUE(t->Open("s", Value::Kind::kSet)->Remove("old"));
             EXPECT_FALSE(t->Exists("s"));
             add(t, "new");
           }});
  Transact(1, {[&](Transaction* t) { add(t, "other"); }});
  Settle();
  for (const testing::NodeIndex node : {0, 1}) EXPECT_EQ(Shown(node, "s"), "{new,other}");
}

TEST_F(TransactionTest, IncrementsOfAFieldAddUpUnlessTheTransactionHasSetIt) {
  for (const testing::NodeIndex node : {0, 1}) {
    Transact(node, {[](Transaction* t) {
               Collection* const map = t->Open("m", Value::Kind::kMap);
               map->Put("set", Text("10").value);
               for (const char* field : {"n", "n", "set"}) ASSERT_TRUE(map->IncrementInteger(field, 1).ok());
               EXPECT_EQ(ToString(map->ReadPage().value), "{n=2,set=11}");
             }});
  }
  Settle();
  EXPECT_EQ(Shown(0, "m"), "{n=4,set=11}");
}

TEST_F(TransactionTest, ARenewalDoesNotUndoAConcurrentDelete) {
  Transact(0, {[](Transaction* t) { t->Put("session", Text("alice", kHourMs)); }});
  Settle();
  Transact(0, {[](Transaction* t) { t->Delete("session"); }});
  Transact(1, std::vector<Steps>(5, [](Transaction* t) { t->SetExpiry("session", 2 * kHourMs); }));
  Settle();
  EXPECT_EQ(Shown(0, "session"), "absent");
  EXPECT_EQ(Shown(1, "session"), "absent");
}

class TakeTest : public TransactionTest {
 protected:
  static void Push(Transaction* t, int count) {
    for (int i = 0; i < count; ++i)
      t->Open("q", Value::Kind::kList)->Put(t->list_names()->Last(), Text("job").value);
  }
  static void ReadJobs(Transaction* t, int count) {
    t->Open("q", Value::Kind::kList)->Walk([&](const Collection::Element& job) {
      job.value();
      return --count > 0;
    });
  }
  // B pushes one job that A does not see. Then A runs the steps, and deletes the list with its own 100 jobs.
  // Returns how many jobs remain after the merge.
  uint64_t RemainingAfter(const Steps& steps) {
    Transact(0, {[](Transaction* t) { Push(t, 100); }});
    Settle();
    Transact(1, {[](Transaction* t) { Push(t, 1); }});
    Transact(0, std::vector<Steps>(20, [](Transaction* t) { t->Put("other", Text("raises the clock")); }));
    Transact(0, {[&](Transaction* t) {
               steps(t);
               t->Delete("q");
             }});
    EXPECT_TRUE(recorder_.last_reply.ok()) << recorder_.last_reply.status();
    Settle();
    uint64_t size = 0;
    Read(1, [&](Transaction* t) { size = t->Open("q", Value::Kind::kList)->size(); });
    EXPECT_EQ(cluster_.replicator(0).ledger().open(), 1 - size) << "the job remains, or is in the ledger";
    return size;
  }
};

TEST_F(TakeTest, SparesAnUnseenJob) {
  EXPECT_EQ(RemainingAfter([](Transaction* t) { ReadJobs(t, 100); }), 1u);
}

TEST_F(TakeTest, NeedsAllElementsToBeRead) {
  EXPECT_EQ(RemainingAfter([](Transaction* t) { ReadJobs(t, 99); }), 0u);
}

TEST_F(TakeTest, CountsAnElementOnceHoweverOftenItIsRead) {
  const Steps read_half_twice = [](Transaction* t) {
    ReadJobs(t, 50);
    ReadJobs(t, 50);
  };
  EXPECT_EQ(RemainingAfter(read_half_twice), 0u);
}

TEST_F(TakeTest, BecomesADeletionIfTheTombstonesDoNotFit) {
  const Steps read_with_little_memory = [](Transaction* t) {
    t->set_memory_bytes_max(50 * VersionMemoryBytes(0, 0));
    ReadJobs(t, 100);
  };
  EXPECT_EQ(RemainingAfter(read_with_little_memory), 0u);
}

TEST_F(TakeTest, IsOneDeletionForSubscribersAtEachNode) {
  Transact(0, {[](Transaction* t) {
             Push(t, 3);
             t->SetExpiry("q", kHourMs);
           }});
  Settle();
  for (const testing::NodeIndex node : {0, 1})
    cluster_.Run(node, [](Replicator* replicator) { replicator->control()->SetKeyEvents(true); });
  Transact(0, {[](Transaction* t) {
             ReadJobs(t, 3);
             t->Delete("q");
           }});
  Settle();
  EXPECT_EQ(recorder_.key_events, testing::Recorder::KeyEvents(2, {"q", KeyEvent::Kind::kDeleted}));
}

TEST_F(TransactionTest, AMergeReportsOnlyWhatReadersSeeChange) {
  Transact(0, {[](Transaction* t) {
             for (const char* key : {"count", "deleted", "renewed"}) t->Put(key, Text("1", kHourMs));
           }});
  Settle();
  Transact(0, {[](Transaction* t) {
             ASSERT_TRUE(t->Increment("count", 1).ok());
             t->Delete("deleted");
             t->SetExpiry("renewed", 2 * kHourMs);
           }});
  Transact(1, std::vector<Steps>(5, [](Transaction* t) { t->Put("other", Text("raises the clock")); }));
  Transact(1, {[](Transaction* t) {
             ASSERT_TRUE(t->Increment("count", 1).ok());
             for (const char* key : {"deleted", "renewed"}) t->SetExpiry(key, 3 * kHourMs);
           }});
  cluster_.Run(0, [](Replicator* replicator) { replicator->control()->SetKeyEvents(true); });
  Settle();
  std::erase_if(recorder_.key_events, [](const auto& event) { return event.first == "other"; });
  const testing::Recorder::KeyEvents expected = {{"count", KeyEvent::Kind::kIncremented},
                                                 {"renewed", KeyEvent::Kind::kExpirySet}};
  EXPECT_EQ(recorder_.key_events, expected);
}

TEST_F(TransactionTest, ScansStoredStagedAndOwnKeysInOrder) {
  Transact(0, {[](Transaction* t) {
             for (const char* key : {"a", "c", "e", "g"}) t->Put(key, Text("stored"));
           }});
  std::string keys;
  const Steps earlier = [](Transaction* t) {
    t->Delete("c");
    t->Put("d", Text("staged"));
  };
  const Steps scan = [&](Transaction* t) {
    t->Put("b", Text("own"));
    t->Delete("e");
    const auto add = [&](absl::string_view key, Value::Kind, uint64_t) {
      absl::StrAppend(&keys, key);
      return true;
    };
    EXPECT_EQ(t->Scan({"a", ""}, /*visits_max=*/3, add), "d");
    EXPECT_EQ(t->Scan({"d", ""}, SIZE_MAX, add), std::nullopt);
  };
  Transact(0, {earlier, scan});
  EXPECT_EQ(keys, "abdg");
}

TEST_F(TransactionTest, HasNoEffectBeyondALimit) {
  const auto reason_of = [&](const Steps& steps) {
    Transact(0, {[&](Transaction* t) {
               t->Put("first", Text("v"));
               steps(t);
             }});
    EXPECT_EQ(Shown(0, "first"), "absent");
    return ErrorReason(recorder_.last_reply.status());
  };
  const std::string megabyte(1 << 20, 'v');
  EXPECT_EQ(reason_of([&](Transaction* t) { t->Put(megabyte, Text("v")); }), "KEY_TOO_LONG");
  EXPECT_EQ(reason_of([&](Transaction* t) { t->Put("a", Text(megabyte + "v")); }), "VALUE_TOO_LARGE");
  EXPECT_EQ(reason_of([&](Transaction* t) {
              t->set_memory_bytes_max(8 * megabyte.size());
              for (int i = 0; i < 8; ++i) t->Put(absl::StrCat(i), Text(megabyte));
            }),
            "BATCH_TOO_LARGE");
}

TEST_F(TransactionTest, AKeyThatIsUsedAgainTakesNoFurtherMemory) {
  Transact(0, {[](Transaction* t) {
             t->set_memory_bytes_max(10 * VersionMemoryBytes(0, 1000));
             for (int i = 0; i < 1000; ++i) {
               t->Put("a", Text(std::string(1000, 'v')));
               t->Open("h", Value::Kind::kMap)->Put("f", Text("v").value);
               t->Exists("absent");
             }
           }});
  EXPECT_TRUE(recorder_.last_reply.ok());
}

TEST_F(TransactionTest, ReadsWhileWritesAreRefused) {
  cluster_.Run(
      0, [](Replicator* replicator) { replicator->RefuseWrites(absl::ResourceExhaustedError("full")); });
  Transact(0, {[](Transaction* t) { t->Find("a"); }});
  EXPECT_TRUE(recorder_.last_reply.ok());
  Transact(0, {[](Transaction* t) { t->Delete("a"); }});
  EXPECT_FALSE(recorder_.last_reply.ok());
}

}  // namespace
}  // namespace lamppost::kv
