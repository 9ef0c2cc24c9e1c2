#include "services/kv/snapshot/restore.h"

#include <filesystem>
#include <fstream>
#include <string>
#include <vector>

#include "gtest/gtest.h"
#include "services/common/error.h"
#include "services/kv/core/replication/replicator.h"
#include "services/kv/core/testing/store_audit.h"
#include "services/kv/core/testing/transaction_fixture.h"
#include "services/kv/snapshot/backup_folder.h"
#include "services/kv/snapshot/testing/sample.h"
#include "services/storage/rocksdb_storage.h"
#include "services/storage/testing/memory_storage.h"
#include "services/storage/testing/test_files.h"

namespace lamppost::kv {
namespace {

const Origin kA{"A", uint64_t{1} << 32 | 5};
const Origin kB{"B", uint64_t{3} << 32 | 9};

// A store with values of each kind, a deletion, an expiry and a request id.
class Source {
 public:
  Source() : table_(&storage_, &state_, /*log_bytes_max=*/0) {
    state_.version_vector = {{kA, 40}, {kB, 30}};
    state_.gc_watermark = {{kA, 12}};
    state_.clock_limit = 1 << 20;
    state_.incarnation = kA.incarnation;
    state_.birth = kA.incarnation;
    Put("a", {{20, kA}, Value{Value::Kind::kText, "text"}, CausalContext({{kB, 10}}, 20), {"id-1", 7}});
    Put("b", {{21, kB}, Value{Value::Kind::kData, std::string("\0\xff", 2)}, {}, {}});
    Put("c", {{22, kA}, std::nullopt, {}, {}});
    Put("d", {{23, kA}, Value{Value::Kind::kText, "soon"}, {}, {}, 1'700'000'000'000});
    WriteBatch batch;
    table_.WriteTo(&batch);
    batch.Put(Space::kMeta, std::string(kStateKey), EncodeState(state_));
    EXPECT_TRUE(storage_.Commit(batch, Durability::kSync).ok());
    table_.Committed();
  }

  const State& state() const { return state_; }
  const MemoryStorage& storage() const { return storage_; }
  std::vector<KeyedVersion> Versions() const {
    std::vector<KeyedVersion> versions;
    for (const auto& [key, version] : testing::Dump(storage_, testing::Tombstones::kIncluded)) {
      versions.push_back({key, version});
    }
    return versions;
  }

 private:
  void Put(const std::string& key, const Version& version) {
    EXPECT_TRUE(table_.Apply(key, version, Arrival()).ok());
  }

  MemoryStorage storage_;
  State state_;
  Table table_;
};

void Commit(MemoryStorage* storage, const WriteBatch& batch) {
  ASSERT_TRUE(storage->Commit(batch, Durability::kSync).ok());
}

absl::StatusOr<std::unique_ptr<Replicator>> OpenAs(const std::string& node_id, const MemoryStorage& storage) {
  ReplicatorOptions options;
  options.node_id = node_id;
  options.cluster = "c";
  options.incarnation_seed = 17;
  return Replicator::Open(options, &storage);
}

TEST(RestorationTest, RestoresAllVersionsAndIndexes) {
  const Source source;
  MemoryStorage storage;
  Restoration restoration({"A", "c"}, source.state(), &storage);
  for (const KeyedVersion& entry : source.Versions()) {
    ASSERT_TRUE(restoration.Add(entry.key, entry.version).ok());
    EXPECT_GT(restoration.staged_bytes(), 0u);
    Commit(&storage, restoration.TakeBatch());
    EXPECT_EQ(restoration.staged_bytes(), 0u);
  }
  const auto last = restoration.Finish();
  ASSERT_TRUE(last.ok()) << last.status();
  Commit(&storage, *last);
  EXPECT_EQ(testing::Audit(storage), "");
  EXPECT_EQ(testing::Dump(storage, testing::Tombstones::kIncluded),
            testing::Dump(source.storage(), testing::Tombstones::kIncluded));
  const auto restored = storage.Scan(Space::kExpiries, "", "");
  const auto original = source.storage().Scan(Space::kExpiries, "", "");
  for (; original->Valid(); original->Next(), restored->Next()) {
    ASSERT_TRUE(restored->Valid());
    EXPECT_EQ(restored->key(), original->key());
  }
  EXPECT_FALSE(restored->Valid());
}

TEST(RestorationTest, NodeContinuesFromTheSnapshotAsANewIncarnation) {
  const Source source;
  MemoryStorage storage;
  Restoration restoration({"A", "c"}, source.state(), &storage);
  for (const KeyedVersion& entry : source.Versions())
    ASSERT_TRUE(restoration.Add(entry.key, entry.version).ok());
  Commit(&storage, *restoration.Finish());
  const auto replicator = OpenAs("A", storage);
  ASSERT_TRUE(replicator.ok()) << replicator.status();
  const State& state = (*replicator)->view().state();
  EXPECT_EQ(state.incarnation, 0u);
  EXPECT_EQ(state.birth, kA.incarnation);
  EXPECT_EQ(state.version_vector, source.state().version_vector);
  EXPECT_EQ(state.gc_watermark, source.state().gc_watermark);
  EXPECT_GE(state.clock_limit, 40u);
  EXPECT_LT(state.clock_limit, source.state().clock_limit);
  (*replicator)->Begin(0, 0);
  Output first = (*replicator)->TakeOutput();
  ASSERT_TRUE((*replicator)->Commit(&first.batch, &storage).ok());
  (*replicator)->Begin(10, 0);
  EXPECT_EQ((*replicator)->view().me().incarnation_number(), 2u);
}

TEST(RestorationTest, RestoresTheSnapshotAsAnotherNode) {
  const Source source;
  MemoryStorage storage;
  Restoration restoration({"D", "c"}, source.state(), &storage);
  for (const KeyedVersion& entry : source.Versions())
    ASSERT_TRUE(restoration.Add(entry.key, entry.version).ok());
  Commit(&storage, *restoration.Finish());
  const auto replicator = OpenAs("D", storage);
  ASSERT_TRUE(replicator.ok()) << replicator.status();
  EXPECT_EQ((*replicator)->view().state().birth, 0u);
  EXPECT_EQ(ErrorReason(OpenAs("A", storage).status()), "NODE_ID_MISMATCH");
}

TEST(RestorationTest, PreventsOpeningAnUnfinishedStore) {
  const Source source;
  MemoryStorage storage;
  Restoration restoration({"A", "c"}, source.state(), &storage);
  const KeyedVersion first = source.Versions().front();
  ASSERT_TRUE(restoration.Add(first.key, first.version).ok());
  Commit(&storage, restoration.TakeBatch());
  EXPECT_EQ(ErrorReason(OpenAs("A", storage).status()), "FORMAT_UNKNOWN");
}

TEST(RestorationTest, RejectsEntriesThatDoNotMatchTheState) {
  const Source source;
  const std::vector<KeyedVersion> versions = source.Versions();
  const auto finish = [&](const std::vector<KeyedVersion>& entries) {
    const MemoryStorage storage;
    Restoration restoration({"A", "c"}, source.state(), &storage);
    for (const KeyedVersion& entry : entries) {
      if (absl::Status status = restoration.Add(entry.key, entry.version); !status.ok()) return status;
    }
    return restoration.Finish().status();
  };
  EXPECT_TRUE(finish(versions).ok());
  std::vector<std::vector<KeyedVersion>> wrong(5, versions);
  wrong[0].pop_back();
  wrong[1].push_back({"e", versions[0].version});
  std::swap(wrong[2][0], wrong[2][1]);
  wrong[3][0].version.value->bytes = "texu";
  wrong[4][0].version.timestamp.counter = 1000;
  for (const auto& entries : wrong) {
    const absl::Status status = finish(entries);
    EXPECT_EQ(status.code(), absl::StatusCode::kDataLoss);
    EXPECT_EQ(ErrorReason(status), "SNAPSHOT_DAMAGED");
  }
}

class RestoredCollectionsTest : public testing::TransactionTest {
 protected:
  using Kind = Value::Kind;
  static constexpr Kind kKinds[] = {Kind::kMap, Kind::kSet, Kind::kList, Kind::kSortedSet, Kind::kStream};

  // Adds `count` elements to a key of each kind, and removes the first one.
  void Fill(const std::string& prefix, int count) {
    for (const Kind kind : kKinds) {
      const std::string key = absl::StrCat(prefix, NameOf(kind));
      std::vector<std::string> names;
      const Steps add = [&](Transaction* transaction) {
        for (int i = 1; i <= count; ++i) {
          names.push_back(kind == Kind::kList ? transaction->list_names()->Last()
                          : kind == Kind::kStream
                              ? StreamEntryName(i)
                              : absl::StrCat(i, std::string(i == 2 ? kKeyBytesMax : 0, 'n')));
          transaction->Open(key, kind)->Put(names.back(),
                                            {Kind::kText, kind == Kind::kSet ? "" : absl::StrCat(-i)});
        }
      };
      Transact(0,
               {add, [&](Transaction* transaction) { transaction->Open(key, kind)->Remove(names.front()); }});
    }
  }

  // Lists all collections as reads show them.
  static std::string Contents(const StoreReader& store) {
    Transaction reader(&store, nullptr, /*now_unix_ms=*/0);
    std::map<std::string, Kind> kinds;
    reader.Scan({}, SIZE_MAX,
                [&](absl::string_view key, Kind kind, uint64_t) { return kinds.emplace(key, kind).second; });
    std::string contents;
    for (const auto& [key, kind] : kinds) {
      const Collection* const collection = reader.Open(key, kind);
      absl::StrAppend(&contents, "\n", key, " of ", collection->size(), ":");
      collection->Walk(kind == Kind::kSortedSet ? Order::kByScore : Order::kNatural, {}, Direction::kForward,
                       [&](const Collection::Element& element) {
                         absl::StrAppend(&contents, element.name(), "=",
                                         collection->Find(element.name())->bytes, ",");
                         return true;
                       });
    }
    EXPECT_TRUE(reader.status().ok()) << reader.status();
    return contents;
  }
};

TEST_F(RestoredCollectionsTest, RebuildsTheIndexesOfAllKindsAcrossBatches) {
  Fill("large ", 3000);
  Fill("emptied ", 1);
  Fill("deleted ", 3000);
  for (const Kind kind : kKinds)
    Transact(
        0, {[&](Transaction* transaction) { transaction->Delete(absl::StrCat("deleted ", NameOf(kind))); }});
  const State state = *ReadState(cluster_.disk(0));
  ASSERT_NE(state.hidden_hash, ContentHash()) << "the snapshot needs elements that await the sweep";

  const std::string root = ::testing::TempDir() + "/restored_collections";
  std::filesystem::create_directories(root);
  SnapshotWriter writer({"c", "A", 0, state}, cluster_.disk(0).Snapshot());
  std::ofstream file(root + "/snapshot", std::ios::binary);
  for (std::string piece; !(piece = *writer.Next(1 << 16)).empty();) file << piece;
  file.close();
  const auto facts = RestoreDirectory({root + "/snapshot", root + "/data", "B", ""});
  ASSERT_TRUE(facts.ok()) << facts.status();
  {
    const auto restored = RocksDbStorage::Open(root + "/data", {});
    ASSERT_TRUE(restored.ok()) << restored.status();
    EXPECT_EQ(testing::Audit(**restored), "");
    EXPECT_EQ(ReadState(**restored)->hash, state.hash);
    const std::string contents = Contents(**restored);
    EXPECT_TRUE(contents == Contents(cluster_.disk(0)));
    EXPECT_NE(contents.find("large list of 2999:"), std::string::npos);
    EXPECT_NE(contents.find("emptied stream of 0:"), std::string::npos);
    EXPECT_EQ(contents.find("deleted"), std::string::npos);
  }
  std::filesystem::remove_all(root);
}

namespace fs = std::filesystem;

class RestoreDirectoryTest : public ::testing::Test {
 protected:
  RestoreDirectoryTest() {
    const std::string test = ::testing::UnitTest::GetInstance()->current_test_info()->name();
    root_ = fs::canonical(::testing::TempDir()) / ("restore_" + test);
    fs::remove_all(root_);
    fs::create_directories(root_);
    store_.Fill(2000, 700);
    WriteFile(store_.File());
    plan_.file = root_ / "snapshot";
    plan_.data_directory = root_ / "parent" / "data";
    plan_.node_id = "B";
  }
  ~RestoreDirectoryTest() override { fs::remove_all(root_); }

  void WriteFile(const std::string& content) const {
    std::ofstream(root_ / "snapshot", std::ios::binary | std::ios::trunc) << content;
  }
  void ExpectRefused(const std::string& reason) const {
    const auto facts = RestoreDirectory(plan_);
    EXPECT_FALSE(facts.ok());
    EXPECT_EQ(ErrorReason(facts.status()), reason) << facts.status();
  }

  fs::path root_;
  SampleStore store_;
  RestorePlan plan_;
};

TEST_F(RestoreDirectoryTest, RestoresIntoAMissingDirectory) {
  uint64_t done = 0;
  plan_.on_progress = [&done](uint64_t bytes, uint64_t total) {
    EXPECT_LE(bytes, total);
    done = bytes;
  };
  const auto facts = RestoreDirectory(plan_);
  ASSERT_TRUE(facts.ok()) << facts.status();
  EXPECT_EQ(facts->records, 2000u);
  EXPECT_EQ(done, facts->bytes);
  const auto storage = RocksDbStorage::Open(plan_.data_directory, {});
  ASSERT_TRUE(storage.ok()) << storage.status();
  EXPECT_EQ(testing::Audit(**storage), "");
  EXPECT_EQ(testing::Dump(**storage, testing::Tombstones::kIncluded),
            testing::Dump(store_.storage(), testing::Tombstones::kIncluded));
  const auto identity = DecodeIdentity(**(*storage)->Get(Space::kMeta, kIdentityKey));
  ASSERT_TRUE(identity.ok());
  EXPECT_EQ(identity->node_id, "B");
  EXPECT_EQ(identity->cluster, "c");
}

TEST_F(RestoreDirectoryTest, RestoresIntoAnEmptyDirectoryForAnotherCluster) {
  fs::create_directories(fs::path(plan_.data_directory) / "lost+found");
  plan_.cluster = "staging";
  ASSERT_TRUE(RestoreDirectory(plan_).ok());
  const auto storage = RocksDbStorage::Open(plan_.data_directory, {});
  ASSERT_TRUE(storage.ok());
  EXPECT_EQ(DecodeIdentity(**(*storage)->Get(Space::kMeta, kIdentityKey))->cluster, "staging");
}

TEST_F(RestoreDirectoryTest, RejectsANonEmptyOrUnusableDirectory) {
  fs::create_directories(plan_.data_directory);
  std::ofstream(fs::path(plan_.data_directory) / "letter.txt") << "mine";
  ExpectRefused("DATA_DIR_NOT_EMPTY");
  EXPECT_NE(RestoreDirectory(plan_).status().message().find("letter.txt"), std::string::npos);
  int entries = 0;
  for ([[maybe_unused]] const auto& entry : fs::directory_iterator(plan_.data_directory)) ++entries;
  EXPECT_EQ(entries, 1);
  plan_.data_directory = root_ / "snapshot";
  ExpectRefused("DATA_DIR_UNUSABLE");
}

TEST_F(RestoreDirectoryTest, NoNodeStartsDuringTheRestore) {
  plan_.on_progress = [&](uint64_t, uint64_t) {
    EXPECT_EQ(ErrorReason(RocksDbStorage::Open(plan_.data_directory, {}).status()), "DATA_DIR_IN_USE");
  };
  EXPECT_TRUE(RestoreDirectory(plan_).ok());
}

TEST_F(RestoreDirectoryTest, StopsBeforeItTakesTheSpaceOfTheNode) {
  plan_.free_bytes_min = uint64_t{1} << 60;
  ExpectRefused("DISK_FULL");
  EXPECT_FALSE(fs::exists(root_ / "parent"));
}

TEST_F(RestoreDirectoryTest, EstimateFollowsTheCompressionOfTheData) {
  const SnapshotFacts repetitive = VerifySnapshotFile(plan_.file).value();
  EXPECT_LT(EstimateRestoredBytes(plan_.file, repetitive), repetitive.bytes / 2);
  EXPECT_GT(EstimateRestoredLogBytes(repetitive), repetitive.bytes);
  for (uint32_t i = 0; i < 100; ++i) store_.Write(absl::StrCat("random", i), RandomBytes(50'000, i));
  WriteFile(store_.File());
  EXPECT_GT(EstimateRestoredBytes(plan_.file, VerifySnapshotFile(plan_.file).value()), 100 * 50'000u);
}

TEST_F(RestoreDirectoryTest, NewestBackupGoesByTheTimeInTheFileAndHasKeys) {
  const auto save = [&](const std::string& name, const SampleStore& store, uint64_t created_unix_ms) {
    SnapshotHeader header = store.Header();
    header.created_unix_ms = created_unix_ms;
    SnapshotWriter writer(header, store.storage().Snapshot());
    std::ofstream(root_ / name, std::ios::binary) << writer.Next(4096).value();
  };
  EXPECT_FALSE(FindNewestBackup(root_));
  save("2099-01-01T000000Z-A.snapshot", store_, 1000);
  save("2001-01-01T000000Z-A.snapshot", store_, 2000);
  save("2002-01-01T000000Z-A.empty.snapshot", store_, 3000);
  save("flushed.snapshot", SampleStore(), 4000);
  std::ofstream(root_ / "2100-01-01T000000Z-A.snapshot") << "no snapshot";
  EXPECT_EQ(FindNewestBackup(root_).value().path, root_ / "2001-01-01T000000Z-A.snapshot");
  EXPECT_EQ(FindNewestBackup(root_).value().created, absl::FromUnixMillis(2000));
}

TEST_F(RestoreDirectoryTest, DamagedFileCreatesNoDirectory) {
  std::string file = store_.File();
  file[file.size() - 20] ^= 1;  // Near the end of the file.
  WriteFile(file);
  ExpectRefused("SNAPSHOT_DAMAGED");
  EXPECT_FALSE(fs::exists(root_ / "parent"));
  EXPECT_EQ(ErrorReason(VerifySnapshotFile(plan_.file).status()), "SNAPSHOT_DAMAGED");
}

TEST_F(RestoreDirectoryTest, TruncatedFileLeavesTheDirectoryEmpty) {
  const std::string file = store_.File();
  WriteFile(file.substr(0, file.size() - 1));
  fs::create_directories(plan_.data_directory);
  ExpectRefused("SNAPSHOT_DAMAGED");
  EXPECT_TRUE(fs::is_empty(plan_.data_directory));
}

TEST_F(RestoreDirectoryTest, RejectsInvalidNamesAndUnreadableFiles) {
  plan_.node_id = "no name";
  ExpectRefused("NODE_ID_INVALID");
  plan_.node_id = "B";
  plan_.cluster = "no name";
  ExpectRefused("CLUSTER_INVALID");
  plan_.cluster = "";
  plan_.file = root_ / "missing";
  ExpectRefused("FILE_UNREADABLE");
  plan_.file = root_;
  ExpectRefused("FILE_UNREADABLE");
  EXPECT_FALSE(fs::exists(root_ / "parent"));
}

}  // namespace
}  // namespace lamppost::kv
