// Tests of the index and the sweep of collections. tests/merging covers the results of concurrent writes.
#include "services/kv/core/store/collection.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <array>
#include <limits>
#include <map>
#include <random>
#include <set>
#include <string>
#include <vector>

#include "services/common/error.h"
#include "services/kv/core/testing/store_audit.h"
#include "services/kv/core/testing/transaction_fixture.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/group_element.h"
#include "services/storage/testing/memory_storage.h"

namespace lamppost::kv {
namespace {

class CollectionTest : public testing::TransactionTest {
 protected:
  using Kind = Value::Kind;
  using Texts = std::vector<std::string>;
  static constexpr int kLarge = 5000;  // More elements than the sweep handles in one group.

  static Steps AddMembers(int first, int end) {
    return [=](Transaction* t) {
      for (int i = first; i < end; ++i) t->Open("k", Kind::kSet)->Put(absl::StrCat(i), {});
    };
  }
  static Steps DeleteKey() {
    return [](Transaction* t) { t->Delete("k"); };
  }
  static Texts NamesOf(const Collection& collection, Order order, Direction direction = Direction::kForward) {
    Texts names;
    collection.Walk(order, {}, direction, [&](const Collection::Element& element) {
      names.emplace_back(element.name());
      return true;
    });
    return names;
  }
  static Texts ValuesOf(const Collection& collection) {
    Texts values;
    collection.Walk([&](const Collection::Element& element) {
      values.push_back(element.value().bytes);
      return true;
    });
    return values;
  }

  uint64_t SizeAt(testing::NodeIndex node) {
    uint64_t size = 0;
    Read(node, [&](Transaction* t) { size = t->Open("k", Kind::kSet)->size(); });
    return size;
  }
  const DataState& StateAt(testing::NodeIndex node) const { return cluster_.replicator(node).data_state(); }
  void DeliverTo(testing::NodeIndex node) {
    std::vector<testing::Packet> packets;
    std::ranges::copy_if(cluster_.wire(), std::back_inserter(packets),
                         [&](const auto& p) { return p.to == node; });
    std::erase_if(cluster_.wire(), [&](const testing::Packet& packet) { return packet.to == node; });
    cluster_.Receive(node, packets);
  }
  void ExpectConverged() {
    Settle();
    for (const testing::NodeIndex node : {0, 1}) {
      EXPECT_EQ(testing::Audit(cluster_.disk(node)), "");
      EXPECT_TRUE(cluster_.replicator(node).Converged());
      EXPECT_EQ(StateAt(node).sweeps, 0u);
    }
  }
  void ExpectNothingLeft() {
    ExpectConverged();
    for (const testing::NodeIndex node : {0, 1}) {
      EXPECT_FALSE(cluster_.disk(node).Scan(Space::kData, "\1", "")->Valid());
      EXPECT_FALSE(cluster_.disk(node).Scan(Space::kIndex, "", "")->Valid());
    }
  }
};

TEST_F(CollectionTest, AListBehavesAsAVectorInTransactionsGroupsAndTheStore) {
  std::mt19937 random(1);
  Texts expected;
  int pushes = 0;
  const auto change = [&](Transaction* t) {
    Collection* const list = t->Open("k", Kind::kList);
    const Texts names = NamesOf(*list, Order::kNatural);
    ASSERT_EQ(ValuesOf(*list), expected);
    ASSERT_TRUE(std::ranges::equal(NamesOf(*list, Order::kNatural, Direction::kBackward),
                                   Texts(names.rbegin(), names.rend())));
    const bool removes = random() % 40 < names.size();
    const size_t last = names.size() - (removes ? 1 : 0);
    const size_t at = std::array<size_t, 3>{0, last, random() % (last + 1)}[random() % 3];
    if (removes) {
      ASSERT_TRUE(list->Remove(names[at]));
      expected.erase(expected.begin() + static_cast<ptrdiff_t>(at));
      return;
    }
    ListNames* const fresh = t->list_names();
    const std::string name = at == 0      ? fresh->First()
                             : at == last ? fresh->Last()
                                          : fresh->Between(names[at - 1], names[at]);
    const std::string value =
        absl::StrCat(++pushes, std::string(random() % 2 * CollectionIndex::kCopiedBytesMax, '.'));
    ASSERT_TRUE(list->Put(name, Text(value).value));
    expected.insert(expected.begin() + static_cast<ptrdiff_t>(at), value);
  };
  const Steps three_changes = [&](Transaction* t) {
    for (int i = 0; i < 3; ++i) change(t);
  };
  for (int group = 0; group < 200; ++group) {
    Transact(0, {three_changes, three_changes, change});
    ASSERT_EQ(testing::Audit(cluster_.disk(0)), "");
  }
  ExpectConverged();
  Read(1, [&](Transaction* t) { EXPECT_EQ(ValuesOf(*t->Open("k", Kind::kList)), expected); });
}

TEST_F(CollectionTest, ASortedSetFollowsItsScores) {
  std::mt19937 random(2);
  std::map<std::string, double> scores;
  const auto check = [&](Transaction* t) {
    Texts expected;
    for (const auto& [member, score] : scores) expected.push_back(member);
    std::ranges::stable_sort(expected, {}, [&](const std::string& member) { return scores.at(member); });
    ASSERT_EQ(NamesOf(*t->Open("k", Kind::kSortedSet), Order::kByScore), expected);
    for (size_t rank = 0; rank < expected.size(); ++rank) {
      const std::string key = ScoreKey(scores.at(expected[rank]), expected[rank]);
      ASSERT_EQ(t->Open("k", Kind::kSortedSet)->Count({"", key}), rank);
    }
  };
  const Steps change = [&](Transaction* t) {
    Collection* const set = t->Open("k", Kind::kSortedSet);
    const std::string member = absl::StrCat(std::string(random() % 2 * 60, 'm'), random() % 15);
    const double number = static_cast<int>(random() % 9) * 0.5 - 2;
    if (const auto choice = random() % 3; choice == 0) {
      ASSERT_EQ(set->Remove(member), scores.erase(member) == 1);
    } else if (choice == 1) {
      set->Put(member, Text(ScoreText(scores[member] = number)).value);
    } else {
      set->Increment(member, {.real = number}, ScoreText(scores[member] += number));
    }
    check(t);
  };
  for (int group = 0; group < 300; ++group) Transact(0, {change, change, change});
  ExpectConverged();
  Read(1, check);
}

TEST_F(CollectionTest, ADeletionWritesOneVersionAndLeavesTheHashesEqualDuringTheSweep) {
  Transact(0, {AddMembers(0, kLarge)});
  Settle();
  const uint64_t written_bytes = cluster_.replicator(0).written_bytes();
  Transact(0, {DeleteKey(), AddMembers(0, 1)});
  EXPECT_LT(cluster_.replicator(0).written_bytes() - written_bytes, 1000u);
  EXPECT_EQ(Shown(0, "k"), "{0}");
  cluster_.Advance(250);
  cluster_.Run(0, [](Replicator*) {});
  DeliverTo(1);
  EXPECT_NE(StateAt(0).StoredHash(), StateAt(1).StoredHash());
  EXPECT_EQ(StateAt(0).hash, StateAt(1).hash);
  EXPECT_EQ(StateAt(0).recounts + StateAt(1).recounts, 0u);
  Transact(0, {DeleteKey()});
  ExpectNothingLeft();
}

TEST_F(CollectionTest, CountsExactlyWhileAConcurrentDeletionIsRecounted) {
  Transact(0, {AddMembers(0, kLarge)});
  Settle();
  Transact(0, {DeleteKey()});
  Transact(1, std::vector<Steps>(20, [](Transaction* t) { t->Put("other", Text("raises the clock")); }));
  Transact(1, {AddMembers(kLarge - 10, 2 * kLarge)});
  DeliverTo(1);
  ASSERT_EQ(StateAt(1).recounts, 1u);
  for (int group = 0; group < 3; ++group) {
    EXPECT_EQ(SizeAt(1), kLarge + 10u);
    EXPECT_EQ(testing::Audit(cluster_.disk(1)), "");
    cluster_.Run(1, [](Replicator*) {});
  }
  ASSERT_EQ(StateAt(1).recounts, 1u);
  Transact(1, {[](Transaction* t) { EXPECT_TRUE(t->Open("k", Kind::kSet)->Remove(absl::StrCat(kLarge))); }});
  EXPECT_EQ(StateAt(1).recounts, 0u);
  ExpectConverged();
  for (const testing::NodeIndex node : {0, 1}) EXPECT_EQ(SizeAt(node), kLarge + 9u);
}

TEST_F(CollectionTest, TheSweepWaitsUntilADeletionCanNoLongerBeUndone) {
  Transact(0, {AddMembers(0, kLarge)});
  Settle();
  cluster_.Pause(0);
  cluster_.Run(0, [](Replicator* replicator) { replicator->pair()->LogUndoableWrites(true); });
  Transact(0, {[](Transaction* t) {
             t->Copy("k", "renamed");
             t->Delete("k");
           }});
  Settle();
  cluster_.Run(0, [](Replicator* replicator) { EXPECT_EQ(replicator->pair()->Undo(0).value_or(0), 2u); });
  EXPECT_EQ(SizeAt(0), uint64_t{kLarge});
  EXPECT_EQ(Shown(0, "renamed"), "absent");
  cluster_.MendAll();
  cluster_.Disconnect(0, 1);
  cluster_.Connect();
  ExpectConverged();
  EXPECT_EQ(SizeAt(1), uint64_t{kLarge});
}

TEST_F(CollectionTest, EmptiedAndExpiredCollectionsLeaveNothing) {
  Transact(0, {AddMembers(0, kLarge), [](Transaction* t) { t->SetExpiry("k", t->now_unix_ms() + 100); },
               [](Transaction* t) { t->Open("emptied", Kind::kMap)->Put("a", {}); },
               [](Transaction* t) { t->Open("emptied", Kind::kMap)->Remove("a"); }});
  Read(0, [](Transaction* t) {
    t->Scan({}, SIZE_MAX, [](absl::string_view key, Kind, uint64_t) {
      EXPECT_EQ(key, "k");
      return true;
    });
  });
  ExpectNothingLeft();
}

// Reads must not scan the store, because only a scan is slowed down by RocksDB's deletion markers.
TEST_F(CollectionTest, NoKindScansTheStoreOrReadsRemovedElements) {
  struct PointReader : StoreReader {
    absl::StatusOr<std::optional<std::string>> Get(Space space, absl::string_view key) const override {
      ++reads;
      return store->Get(space, key);
    }
    std::unique_ptr<Cursor> Scan(Space space, absl::string_view start, absl::string_view end) const override {
      ADD_FAILURE();
      return store->Scan(space, start, end);
    }
    std::unique_ptr<Cursor> ScanReverse(Space space, absl::string_view start,
                                        absl::string_view end) const override {
      return Scan(space, start, end);
    }
    const StoreReader* store = nullptr;
    mutable size_t reads = 0;
  };
  for (const Kind kind : {Kind::kMap, Kind::kSet, Kind::kList, Kind::kSortedSet, Kind::kStream}) {
    const std::string key(NameOf(kind));
    Texts names;
    Transact(0, {[&](Transaction* t) {
               for (int i = 0; i < 1000; ++i) {
                 names.push_back(kind == Kind::kList     ? t->list_names()->Last()
                                 : kind == Kind::kStream ? StreamEntryName(i + 1)
                                                         : absl::StrCat(i));
                 t->Open(key, kind)->Put(names.back(), Text(kind == Kind::kSet ? "" : ScoreText(i)).value);
               }
             }});
    Transact(0, {[&](Transaction* t) {
               for (size_t i = 1; i + 1 < names.size(); ++i) t->Open(key, kind)->Remove(names[i]);
             }});
    PointReader store;
    store.store = &cluster_.disk(0);
    Transaction reader(&store, /*table=*/nullptr, /*now_unix_ms=*/0);
    EXPECT_TRUE(std::ranges::is_permutation(NamesOf(*reader.Open(key, kind), Order::kNatural),
                                            Texts{names.front(), names.back()}));
    EXPECT_EQ(store.reads, 2u) << key;
  }
  ExpectConverged();
}

class RetainingCollectionTest : public testing::TransactionTest {
 protected:
  RetainingCollectionTest() : TransactionTest(testing::Tuning{.tombstone_retention_ms = kHourMs}) {}
};

TEST_F(RetainingCollectionTest, TheTombstonesOfElementsGoOnceTheyAreStableAndEndNoWatch) {
  const auto members = [](Transaction* t) { return t->Open("k", Value::Kind::kSet); };
  Transact(0, {[&](Transaction* t) { members(t)->Put("a", {}); },
               [&](Transaction* t) { members(t)->Put("b", {}); }});
  cluster_.Pause(1);
  Transact(0, {[](Transaction* t) { t->Delete("plain"); }, [&](Transaction* t) { members(t)->Remove("a"); }});
  Settle();
  EXPECT_EQ(cluster_.replicator(0).data_state().tombstones, 2u);
  cluster_.MendAll();
  Settle();
  for (const testing::NodeIndex node : {0, 1}) {
    const DataState& state = cluster_.replicator(node).data_state();
    EXPECT_EQ(state.tombstones, 1u);
    EXPECT_FALSE(state.gc_watermark.empty()) << "an old disk could bring the element back";
    EXPECT_TRUE(state.key_gc_watermark.empty());
    EXPECT_EQ(testing::Audit(cluster_.disk(node)), "");
  }
}

TEST_F(CollectionTest, TheCommandsOfAGroupOnOneQueueWriteOneHeader) {
  const auto push = [](const char* job) -> Steps {
    return [=](Transaction* t) { t->Open("k", Kind::kList)->Put(t->list_names()->Last(), Text(job).value); };
  };
  const Steps pop = [](Transaction* t) {
    Collection* const list = t->Open("k", Kind::kList);
    list->Remove(NamesOf(*list, Order::kNatural).at(0));
  };
  const Steps fail = [&](Transaction* t) {
    for (const Steps& step : {push("lost"), pop, pop}) step(t);
    t->Fail(absl::CancelledError());
  };
  Transact(0, {push("a"), push("b"), push("c")});
  Settle();
  std::vector<uint64_t> received_sizes;
  cluster_.Run(1, [&](Replicator* replicator) {
    const auto on_merge = [&](const std::string& key, const auto&, const Version& version) {
      if (key == "k") received_sizes.push_back(AmendmentsOf(version).size);
    };
    replicator->Observe(nullptr, on_merge, nullptr);
  });
  cluster_.Run(0, [](Replicator* replicator) { replicator->control()->SetKeyEvents(true); });
  Transact(0, {pop, push("d"), push("e"), fail, pop, push("f")});
  ExpectConverged();
  EXPECT_EQ(received_sizes, std::vector<uint64_t>{4});
  EXPECT_EQ(recorder_.key_events.size(), 5u);
  const Steps check = [](Transaction* t) {
    EXPECT_EQ(ValuesOf(*t->Open("k", Kind::kList)), (Texts{"c", "d", "e", "f"}));
  };
  Read(1, check);

  cluster_.Pause(0);
  cluster_.Run(0, [](Replicator* replicator) { replicator->pair()->LogUndoableWrites(true); });
  Transact(0, {pop, push("g"), pop});
  cluster_.Run(0, [](Replicator* replicator) { EXPECT_EQ(replicator->pair()->Undo(0).value_or(0), 1u); });
  Read(0, check);
}

TEST_F(CollectionTest, ALaterCommandOfTheGroupCanReplaceTheCollection) {
  Transact(0, {AddMembers(0, 2),
               [](Transaction* t) {
                 t->Delete("k");
                 AddMembers(2, 3)(t);
               },
               AddMembers(3, 4)});
  ExpectConverged();
  EXPECT_EQ(SizeAt(1), 2u);
}

TEST_F(CollectionTest, AnObserverCanEndALongTransaction) {
  Transact(0, {[](Transaction* t) {
             t->ObserveProgress([] { return absl::CancelledError(); });
             AddMembers(0, 1)(t);
             for (int i = 0; i < 10'000; ++i) t->Open("k", Kind::kSet)->Contains("0");
           }});
  EXPECT_TRUE(absl::IsCancelled(recorder_.last_reply.status()));
  EXPECT_EQ(Shown(0, "k"), "absent");
}

TEST_F(CollectionTest, TheCopyOfAListHasShortNames) {
  Transact(0, {[](Transaction* t) {
                 Collection* const list = t->Open("k", Kind::kList);
                 const std::string first = t->list_names()->Last();
                 const std::string last = t->list_names()->Last();
                 list->Put(first, Text("a").value);
                 list->Put(last, Text("c").value);
                 list->Put(t->list_names()->Between(first, last), Text("b").value);
               },
               [](Transaction* t) { t->Copy("k", "copy"); }});
  ExpectConverged();
  Read(1, [](Transaction* t) {
    const Collection& copy = *t->Open("copy", Kind::kList);
    EXPECT_EQ(ValuesOf(copy), (Texts{"a", "b", "c"}));
    const Texts names = NamesOf(copy, Order::kNatural);
    EXPECT_EQ(names.at(1).size(), names.at(0).size());
  });
}

TEST_F(CollectionTest, ConcurrentIncrementsStayFinite) {
  constexpr double kMax = std::numeric_limits<double>::max();
  for (const testing::NodeIndex node : {0, 1}) {
    Transact(node, {[&](Transaction* t) {
               t->Open("k", Kind::kMap)->Increment("f", {.real = kMax}, ScoreText(kMax));
             }});
  }
  ExpectConverged();
  Read(0, [&](Transaction* t) { EXPECT_EQ(ScoreOf(ValuesOf(*t->Open("k", Kind::kMap)).at(0)), kMax); });
}

TEST(DamagedHeaderTest, KeepsTheElementsOfPeersOut) {
  MemoryStorage store;
  WriteBatch damage;
  damage.Put(Space::kData, "k", "\xff");
  ASSERT_TRUE(store.Commit(damage, Durability::kInterval).ok());
  DataState state;
  Table table(&store, &state, /*log_bytes_max=*/0);
  EXPECT_TRUE(absl::IsDataLoss(table.PrepareApply(EncodeElementKey({"k", Value::Kind::kSet, "a"}), {})));
}

TEST_F(CollectionTest, AnEmptyStreamStays) {
  Transact(0, {[](Transaction* t) { t->Open("k", Kind::kStream)->SetStream({.last_id = 7}); }});
  ExpectConverged();
  Read(1, [](Transaction* t) {
    EXPECT_EQ(t->KindOf("k"), Kind::kStream);
    EXPECT_EQ(t->Open("k", Kind::kStream)->stream().last_id, 7);
  });
}

class GroupElementTest : public CollectionTest {
 protected:
  static Steps AddEntry(uint64_t id) {
    return [=](Transaction* t) { t->Open("k", Kind::kStream)->Put(StreamEntryName(id), {Kind::kData, ""}); };
  }
  static Steps Deliver(uint64_t id, const std::string& consumer) {
    const GroupElement pending{GroupElement::Kind::kPending, "g", consumer, id};
    return [=](Transaction* t) { t->Open("k", Kind::kStream)->Put(pending.Name(), pending.ToValue()); };
  }
  static uint64_t PendingFor(const std::string& consumer, Transaction* t) {
    return t->Open("k", Kind::kStream)
        ->Count(Order::kByConsumer,
                {ConsumerOrderKey("g", consumer, 0), ConsumerOrderKey("g", consumer, 99)});
  }
};

TEST_F(GroupElementTest, AnEntryThatBothNodesDeliverHasOneConsumer) {
  Transact(0, {AddEntry(1), AddEntry(2)});
  Settle();
  Transact(0, {Deliver(1, "a"), Deliver(2, "a")});
  Transact(1, {Deliver(1, "b")});
  ExpectConverged();
  for (const testing::NodeIndex node : {0, 1}) {
    Read(node, [](Transaction* t) {
      EXPECT_EQ(t->Open("k", Kind::kStream)->size(), 2u);
      EXPECT_EQ(PendingFor("a", t) + PendingFor("b", t), 2u);
    });
    EXPECT_EQ(cluster_.replicator(node).ledger().size(), 0u);
  }
}

TEST_F(GroupElementTest, ALaterDeliveryDoesNotReviveADeletedStream) {
  Transact(0, {AddEntry(1)});
  Settle();
  Transact(0, {DeleteKey()});
  for (int i = 0; i < 5; ++i) Transact(1, {Deliver(1, "b")});
  ExpectConverged();
  for (const testing::NodeIndex node : {0, 1}) EXPECT_EQ(Shown(node, "k"), "absent");
}

TEST_F(GroupElementTest, AStreamThatIsCreatedAgainLacksLaterDeliveriesOfTheOldOne) {
  Transact(0, {AddEntry(1)});
  Settle();
  Transact(0, {DeleteKey(), AddEntry(2)});
  for (int i = 0; i < 5; ++i) Transact(1, {Deliver(1, "b")});
  ExpectConverged();
  for (const testing::NodeIndex node : {0, 1}) {
    Read(node, [](Transaction* t) {
      EXPECT_EQ(NamesOf(*t->Open("k", Kind::kStream), Order::kNatural), Texts{StreamEntryName(2)});
    });
  }
}

TEST_F(CollectionTest, PagesReturnEachFieldOnce) {
  Transact(0, {AddMembers(0, 100)});
  Texts names;
  Read(0, [&](Transaction* t) {
    Collection::Page page;
    do {
      page = t->Open("k", Kind::kSet)->ReadPage(page.next_position, /*bytes_max=*/100);
      EXPECT_LT(FieldsOf(page.value.bytes).size(), 10u);
      for (const Field& field : FieldsOf(page.value.bytes)) names.emplace_back(field.name);
    } while (page.next_position != 0);
  });
  EXPECT_EQ(names.size(), 100u);
  EXPECT_EQ(std::set(names.begin(), names.end()).size(), 100u);
}

TEST_F(CollectionTest, TooManyChangesHaveNoEffect) {
  Transact(0, {[](Transaction* t) {
             t->set_memory_bytes_max(1000 * VersionMemoryBytes(0, 0));
             AddMembers(0, 1000)(t);
           }});
  EXPECT_EQ(ErrorReason(recorder_.last_reply.status()), "BATCH_TOO_LARGE");
  EXPECT_EQ(Shown(0, "k"), "absent");
}

}  // namespace
}  // namespace lamppost::kv
