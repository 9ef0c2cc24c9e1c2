#include "services/kv/core/store/salvage.h"

#include <map>
#include <optional>
#include <string>

#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"
#include "services/common/error.h"
#include "services/kv/core/replication/replica.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/testing/store_audit.h"
#include "services/storage/testing/memory_storage.h"

namespace lamppost::kv {
namespace {

constexpr uint64_t kIncarnation = (uint64_t{3} << 32) | 7;

Version At(uint64_t counter, std::optional<std::string> text, const Origin& origin) {
  Version version;
  version.timestamp = {counter, origin};
  if (text) version.value = Value{Value::Kind::kText, *std::move(text)};
  return version;
}

class SalvageTest : public ::testing::Test {
 protected:
  SalvageTest() {
    state_.clock_limit = 1000;
    state_.incarnation = kIncarnation;
    state_.birth = 1;
    state_.version_vector = {{{"A", kIncarnation}, 90}, {{"B", 5}, 80}};
    state_.gc_watermark = {{{"B", 5}, 40}};
    state_.max_write = 90;
    WriteBatch batch;
    batch.Put(Space::kMeta, std::string(kFormatKey), absl::StrCat(kFormatVersion));
    batch.Put(Space::kMeta, std::string(kIdentityKey), EncodeIdentity({"A", "test"}));
    batch.Put(Space::kMeta, std::string(kStateKey), EncodeState(state_));
    Write(batch);
  }

  void Write(const WriteBatch& batch) { ASSERT_TRUE(storage_.Commit(batch, Durability::kSync).ok()); }
  void PutData(const std::string& key, std::string bytes) {
    WriteBatch batch;
    batch.Put(Space::kData, key, std::move(bytes));
    Write(batch);
  }
  // Stores the version's record and both copies of the dictionary.
  void PutVersion(const std::string& key, const Version& version) {
    WriteBatch batch;
    batch.Put(Space::kData, key, encoder_.Encode(version, Arrival()));
    batch.Put(Space::kMeta, std::string(kDictionaryKey), EncodeDictionary(state_.dictionary));
    batch.Put(Space::kMeta, std::string(kStateKey), EncodeState(state_));
    Write(batch);
  }
  // Sets a record of Space::kMeta, or removes it.
  void SetMeta(absl::string_view key, const std::optional<std::string>& bytes) {
    WriteBatch batch;
    if (bytes) {
      batch.Put(Space::kMeta, std::string(key), *bytes);
    } else {
      batch.Remove(Space::kMeta, std::string(key));
    }
    Write(batch);
  }

  // Salvages the store with at most this many batches. Returns their number.
  int Run(int batches_max = INT32_MAX) {
    Salvage salvage(&storage_);
    int batches = 0;
    for (; batches < batches_max; ++batches) {
      WriteBatch batch;
      const absl::StatusOr<bool> more = salvage.Next(&batch);
      EXPECT_TRUE(more.ok()) << more.status();
      if (!more.ok() || !*more) break;
      EXPECT_LE(batch.operations().size(), 3100u) << "batches must stay small";
      Write(batch);
    }
    removed_ = salvage.removed();
    return batches;
  }

  State Stored() const { return *DecodeState(**storage_.Get(Space::kMeta, kStateKey)); }

  absl::Status Open() const {
    ReplicaOptions options;
    options.node_id = "A";
    options.cluster = "test";
    return Replica::Open(options, &storage_).status();
  }

  MemoryStorage storage_;
  State state_;
  RecordEncoder encoder_{&state_.dictionary};
  size_t removed_ = 0;
};

TEST_F(SalvageTest, RebuildsTheIndexesAndClearsTheVersionVector) {
  PutVersion("x", At(90, "x", {"A", kIncarnation}));
  PutVersion("y", At(80, std::nullopt, {"B", 5}));
  Version expiring = At(70, "z", {"B", 5});
  expiring.expires_unix_ms = 5000;
  PutVersion("z", expiring);
  WriteBatch wrong;
  wrong.Put(Space::kLog, "no segment", "");
  wrong.Put(Space::kTombstones, EncodeTombstoneKey(3, "gone"), "");
  wrong.Put(Space::kExpiries, EncodeExpiryKey("B", 1, "gone"), "");
  Write(wrong);
  Run();
  EXPECT_EQ(testing::Audit(storage_), "");
  const State state = Stored();
  EXPECT_TRUE(state.version_vector.empty());
  EXPECT_TRUE(state.refilling);
  EXPECT_EQ(state.gc_watermark, state_.gc_watermark);
  EXPECT_EQ(state.incarnation, kIncarnation);
  EXPECT_EQ(state.birth, 1u);
  EXPECT_EQ(state.clock_limit, 1000u);
  EXPECT_EQ(state.keys, 2u);
  EXPECT_EQ(state.tombstones, 1u);
  const auto expiries = storage_.Scan(Space::kExpiries, "", "");
  ASSERT_TRUE(expiries->Valid());
  EXPECT_EQ(expiries->key(), EncodeExpiryKey("B", 5000, "z"));
  EXPECT_EQ(removed_, 0u);
  EXPECT_TRUE(Open().ok());
}

TEST_F(SalvageTest, RemovesUndecodableRecords) {
  PutData("x", "no version");
  PutVersion("y", At(80, "y", {"B", 5}));
  WriteBatch batch;
  batch.Put(Space::kRequests, "12345678", "no request");
  Write(batch);
  Run();
  EXPECT_EQ(removed_, 1u);
  EXPECT_FALSE(storage_.Scan(Space::kRequests, "", "")->Valid()) << "the results of requests may be lost";
  EXPECT_EQ(testing::Audit(storage_), "");
  EXPECT_EQ(Stored().keys, 1u);
  EXPECT_TRUE(Open().ok());
}

// Each tombstone needs an index entry, so the salvage takes several batches.
TEST_F(SalvageTest, MustRunAgainAfterAnInterruption) {
  for (int i = 0; i < 5000; ++i) PutVersion(absl::StrCat("k", i), At(i + 1, std::nullopt, {"B", 5}));
  Run(3);
  EXPECT_EQ(ErrorReason(Open()), "SALVAGE_UNFINISHED");
  EXPECT_GT(Run(), 3);
  EXPECT_TRUE(Open().ok());
  EXPECT_EQ(testing::Audit(storage_), "");
}

TEST_F(SalvageTest, RebuildsALostStateFromTheVersions) {
  PutVersion("x", At(5000, "x", {"A", kIncarnation}));
  WriteBatch batch;
  batch.Put(Space::kMeta, std::string(kStateKey), "no state");
  Write(batch);
  Run();
  EXPECT_GE(Stored().clock_limit, 5000u);
  EXPECT_EQ(Stored().incarnation, kIncarnation);
  EXPECT_EQ(Stored().birth, kIncarnation);
  EXPECT_TRUE(Open().ok());
}

// The loss of a table can also uncover an older copy.
TEST_F(SalvageTest, KeepsAllVersionsIfEitherCopyOfTheDictionaryIsLostDamagedOrOutdated) {
  const Version first = At(10, "x", {"B", 5});
  Version second = At(90, "y", {"A", kIncarnation});
  second.causal_context = CausalContext({{{"B", 5}, 10}}, 90);
  PutVersion("x", first);
  const std::map<absl::string_view, std::string> outdated = {
      {kStateKey, EncodeState(state_)}, {kDictionaryKey, EncodeDictionary(state_.dictionary)}};
  encoder_.ExtendFloor({{{"B", 5}, 10}});
  for (const auto& [key, older] : outdated) {
    for (const std::optional<std::string>& bytes : {std::optional<std::string>(), {"damaged"}, {older}}) {
      SCOPED_TRACE(key);
      PutVersion("y", second);
      SetMeta(key, bytes);
      Run();
      EXPECT_EQ(removed_, 0u);
      EXPECT_EQ(testing::Dump(storage_, testing::Tombstones::kIncluded),
                (std::map<std::string, Version>{{"x", first}, {"y", second}}));
      EXPECT_EQ(EncodeDictionary(Stored().dictionary), EncodeDictionary(state_.dictionary));
      EXPECT_EQ(testing::Audit(storage_), "");
      EXPECT_TRUE(Open().ok());
    }
  }
}

// Later writes give the numbers of the lost origins to other origins.
TEST_F(SalvageTest, RemovesAllVersionsIfBothCopiesOfTheDictionaryAreLost) {
  PutVersion("x", At(10, "x", {"B", 5}));
  SetMeta(kStateKey, std::nullopt);
  SetMeta(kDictionaryKey, std::nullopt);
  Run();
  EXPECT_EQ(removed_, 1u);
  EXPECT_EQ(testing::Audit(storage_), "");
  EXPECT_TRUE(Stored().refilling);
  EXPECT_TRUE(Open().ok());
}

TEST_F(SalvageTest, ReturnsDataLossWithoutAnIdentityRecord) {
  WriteBatch batch;
  batch.Put(Space::kMeta, std::string(kIdentityKey), "");
  Write(batch);
  Salvage salvage(&storage_);
  WriteBatch first;
  EXPECT_EQ(salvage.Next(&first).status().code(), absl::StatusCode::kDataLoss);
}

}  // namespace
}  // namespace lamppost::kv
