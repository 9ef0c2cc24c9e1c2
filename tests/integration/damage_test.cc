// Damages the files of real nodes. A node never serves damaged data, sets its store aside only if a peer can
// fill it, and `lamppost rescue` finds the writes that only that store has.
#include <rocksdb/db.h>

#include <atomic>
#include <filesystem>
#include <fstream>
#include <map>
#include <memory>
#include <string>
#include <system_error>
#include <thread>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "gmock/gmock.h"
#include "gtest/gtest.h"
#include "services/kv/core/testing/lose_version.h"
#include "services/storage/data_directory.h"
#include "services/storage/rocksdb_storage.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/compact_store.h"
#include "tests/integration/testing/lamppost_command.h"
#include "tests/integration/testing/tls_files.h"
#include "tests/integration/testing/wait.h"
#include "third_party/compat/rocksdb.h"

namespace lamppost::testing {
namespace {

namespace fs = std::filesystem;
using ::testing::HasSubstr;
using ::testing::Not;

constexpr char kSetAside[] = "a corrupt store was quarantined";
constexpr char kKeepsStore[] = "keeping the corrupt store";
constexpr int kFills = 12;
constexpr int kKeysPerFill = 1000;
constexpr int kDeleted = 500;  // The index of the deleted key in the first fill.

std::string ValueOf(int fill) {
  return absl::StrCat("value ", fill, " ", std::string(400, static_cast<char>('a' + fill)));
}
std::string PrefixOf(int fill) {
  return absl::StrCat("fill", std::string(1, static_cast<char>('a' + fill)), "-");
}

ClusterOptions OptionsFor(const std::string& scrub_interval, Links links = Links::kDirect) {
  ClusterOptions options;
  options.links = links;
  options.flags = {"--memtable-bytes", "1048576", "--scrub-interval", scrub_interval};
  return options;
}

std::vector<fs::path> TablesOf(Node* node) {
  std::vector<fs::path> tables;
  for (const fs::directory_entry& entry : fs::directory_iterator(node->data_directory())) {
    if (entry.path().extension() == ".sst") tables.push_back(entry.path());
  }
  return tables;
}

fs::path LargestTable(Node* node) {
  fs::path largest;
  uintmax_t size = 0;
  for (const fs::path& table : TablesOf(node)) {
    std::error_code gone;  // A compaction may just have removed the table.
    const uintmax_t bytes = fs::file_size(table, gone);
    if (!gone && bytes > size) {
      size = bytes;
      largest = table;
    }
  }
  return largest;
}

// Flips one bit in the middle of the file, in place. Returns false if the file has disappeared meanwhile.
bool FlipBit(const fs::path& path) {
  std::fstream file(path, std::ios::in | std::ios::out | std::ios::binary);
  file.seekg(0, std::ios::end);
  const std::streamoff middle = file.tellg() / 2;
  file.seekg(middle);
  const char byte = static_cast<char>(file.get());
  file.seekp(middle);
  file.put(static_cast<char>(byte ^ 1));
  return file.flush().good() && fs::exists(path);
}

// Damages a table until the node's log contains `text`.
//
// The damaged table may disappear without that message, because a compaction had already read it or the node
// has set it aside. Then another table is damaged as soon as the node serves again.
absl::Status DamageUntilLogged(Node* node, const std::string& text) {
  fs::path hit;
  return WaitFor(absl::StrCat("the log message: ", text), absl::Seconds(60), [&] {
    if (absl::StrContains(node->Log(), text)) return true;
    if (!fs::exists(hit) && node->client()->IsServing("lamppost.kv.v1.KvService")) {
      const fs::path table = LargestTable(node);
      if (FlipBit(table)) hit = table;
    }
    return false;
  });
}

// Reads from a node continuously. Every read must return the written value or an error.
class Reader {
 public:
  explicit Reader(const std::string& address) : client_(address), thread_([this] { Run(); }) {}
  ~Reader() { Join(); }
  void Join() {
    stopped_ = true;
    if (thread_.joinable()) thread_.join();
  }
  int wrong() const { return wrong_; }
  int right() const { return right_; }

 private:
  void Run() {
    for (int i = 0; !stopped_; ++i) {
      const int fill = i % kFills;
      if (fill == 0 && i * 7 % kKeysPerFill == kDeleted) continue;
      const auto got =
          client_.Get(absl::StrCat(PrefixOf(fill), "000", absl::Dec(i * 7 % kKeysPerFill, absl::kZeroPad3)));
      if (!got.ok()) continue;
      ++(got->found() && got->value().text() == ValueOf(fill) ? right_ : wrong_);
    }
  }

  KvClient client_;
  std::atomic<bool> stopped_{false};
  std::atomic<int> wrong_{0};
  std::atomic<int> right_{0};
  std::thread thread_;
};

class StoreDamageTest : public ::testing::Test {
 protected:
  void Start(const ClusterOptions& options) {
    cluster_ = std::make_unique<Cluster>(options);
    ASSERT_OK(cluster_->StartAll());
    for (int fill = 0; fill < kFills; ++fill) {
      ASSERT_OK(cluster_->client("A")->Fill(PrefixOf(fill), kKeysPerFill, ValueOf(fill)));
    }
    ASSERT_OK(cluster_->client("B")->Delete(absl::StrCat(PrefixOf(0), "000", kDeleted)).status());
    ASSERT_OK(cluster_->WaitConverged());
    ASSERT_FALSE(LargestTable(cluster_->node("C")).empty());
  }
  Node* c() { return cluster_->node("C"); }
  void WaitForLog(const std::string& text) {
    ASSERT_OK(WaitFor(absl::StrCat("the log message: ", text), absl::Seconds(60),
                      [&] { return absl::StrContains(c()->Log(), text); }));
  }
  void ReadEverythingAt(const std::string& id) { cluster_->client(id)->Everything().status().IgnoreError(); }
  // Expects that all nodes have the same keys and values, with none lost.
  void ExpectHealed() {
    // The node may not have detected the damage yet.
    ASSERT_OK(WaitFor("everything to be readable at C", absl::Seconds(60),
                      [&] { return cluster_->client("C")->Everything().ok(); }));
    ASSERT_OK(c()->WaitServing(absl::Seconds(60)));
    ASSERT_OK(cluster_->WaitConverged(absl::Seconds(60)));
    const auto expected = cluster_->client("A")->Everything();
    ASSERT_OK(expected.status());
    EXPECT_EQ(expected->size(), static_cast<size_t>(kFills * kKeysPerFill - 1 + more_keys_));
    for (const std::string id : {"B", "C"}) {
      const auto everything = cluster_->client(id)->Everything();
      ASSERT_OK(everything.status());
      EXPECT_TRUE(*everything == *expected) << id;
    }
    EXPECT_NE(cluster_->client("C")->Status()->state(), kv::v1::NODE_STATE_FILLING);
  }

  std::unique_ptr<Cluster> cluster_;
  int more_keys_ = 0;
};

TEST_F(StoreDamageTest, ScrubDetectsDamageAndTheNodeRecovers) {
  Start(OptionsFor("1s"));
  ASSERT_OK(DamageUntilLogged(c(), "the scrub found corruption"));
  WaitForLog(kSetAside);
  ExpectHealed();
}

TEST_F(StoreDamageTest, RunningNodeNeverServesDamagedData) {
  Start(OptionsFor("1s"));
  const int port = c()->port();
  const pid_t process = c()->process()->pid();
  Reader reader(c()->address());
  ASSERT_OK(WaitFor("some reads", absl::Seconds(20), [&] { return reader.right() > 100; }));
  ASSERT_OK(DamageUntilLogged(c(), kSetAside));
  ASSERT_OK(cluster_->client("A")->Put("meanwhile", "1").status());
  more_keys_ = 1;
  ExpectHealed();
  const int before = reader.right();
  EXPECT_OK(WaitFor("more reads", absl::Seconds(20), [&] { return reader.right() > before + 100; }));
  reader.Join();
  EXPECT_EQ(reader.wrong(), 0);
  EXPECT_EQ(c()->port(), port);
  EXPECT_EQ(c()->process()->pid(), process);
  EXPECT_TRUE(c()->process()->IsRunning());
  EXPECT_GE(c()->client()->Status()->set_aside_size(), 1);
  EXPECT_EQ(c()->Stop().value(), 0);  // Signals are still handled.
}

TEST_F(StoreDamageTest, ReadDetectsDamageAndTheNodeRecovers) {
  Start(OptionsFor("0"));
  // The node must be stopped for this. Otherwise it could answer from a cache, or a compaction could replace
  // the table.
  ASSERT_EQ(c()->Stop().value(), 0);
  ASSERT_TRUE(FlipBit(LargestTable(c())));
  ASSERT_OK(c()->Start());
  ReadEverythingAt("C");
  WaitForLog(kSetAside);
  ExpectHealed();
}

// Such a node has joined with `member add`, or has founded the cluster.
TEST_F(StoreDamageTest, NodeWithoutPeersOptionRecoversFromTheLossOfAllTables) {
  Start(OptionsFor("0"));
  ASSERT_EQ(c()->Stop().value(), 0);
  for (const fs::path& table : TablesOf(c())) fs::remove(table);
  c()->set_peers({});
  ASSERT_OK(c()->Start());
  ExpectHealed();
}

// A wrong value in an intact table, as if it had been damaged before the checksum was computed.
TEST_F(StoreDamageTest, ScrubDetectsAWrongValueInAnIntactTable) {
  Start(OptionsFor("1s"));
  ASSERT_EQ(c()->Stop().value(), 0);
  const std::string key = PrefixOf(3) + "000123";
  {
    std::unique_ptr<rocksdb::DB> db;
    ASSERT_TRUE(OpenRocksDb(rocksdb::Options(), c()->data_directory(), &db).ok());
    std::string record;
    ASSERT_TRUE(db->Get(rocksdb::ReadOptions(), "d" + key, &record).ok());
    record.back() ^= 1;
    ASSERT_TRUE(db->Put(rocksdb::WriteOptions(), "d" + key, record).ok());
  }
  ASSERT_OK(c()->Start());
  WaitForLog("CONTENT_DAMAGED");
  WaitForLog(kSetAside);
  ExpectHealed();
  EXPECT_EQ(cluster_->client("C")->Text(key), ValueOf(3));
}

// A version is missing, and the store's own content hash agrees with that. Only a comparison with other nodes
// reveals the loss. The repair copies that key and nothing else.
TEST_F(StoreDamageTest, RepairRestoresAMissingVersionFromAPeer) {
  Start(OptionsFor("0"));
  ASSERT_EQ(c()->Stop().value(), 0);
  const std::string key = PrefixOf(5) + "000321";
  {
    auto storage = kv::RocksDbStorage::Open(c()->data_directory(), {});
    ASSERT_OK(storage.status());
    ASSERT_OK((*storage)->Commit(kv::testing::LoseVersion(**storage, key), kv::Durability::kSync));
  }
  ASSERT_OK(c()->Start());
  ASSERT_OK(WaitFor("the missing key", absl::Seconds(30), [&] {
    const auto got = cluster_->client("C")->Get(key);
    return got.ok() && got->found();
  }));
  ExpectHealed();
  EXPECT_EQ(cluster_->client("C")->Text(key), ValueOf(5));
  WaitForLog("repaired 1 key with data from");
  // Either node of a pair may detect the difference first, and the repair may end before the other one does.
  EXPECT_THAT(absl::StrCat(cluster_->node("A")->Log(), cluster_->node("B")->Log(), c()->Log()),
              HasSubstr("different data in 1 of 64 buckets"));
  ASSERT_OK(WaitFor("the repair to be over", absl::Seconds(10), [&] {
    uint64_t repaired = 0;
    for (const char* const id : {"A", "B"}) {
      const auto status = cluster_->client(id)->Status();
      if (!status.ok()) return false;
      for (const kv::v1::PeerStatus& peer : status->peers()) {
        if (peer.divergent_buckets() != 0) return false;
        repaired += peer.repaired_buckets();
      }
    }
    return repaired >= 1;
  }));
  EXPECT_THAT(c()->Log(), Not(HasSubstr(kSetAside)));
}

TEST_F(StoreDamageTest, ServesUntilAPeerIsReachableAndHandsOverItsWrites) {
  Start(OptionsFor("1s", Links::kProxied));
  for (const std::string id : {"A", "B"}) cluster_->SetBoth("C", id, LinkProxy::Mode::kCut);
  ASSERT_OK(cluster_->client("C")->Put("own unsent", "1").status());
  ASSERT_OK(DamageUntilLogged(c(), kKeepsStore));
  EXPECT_EQ(cluster_->client("C")->Text("own unsent"), "1");
  EXPECT_THAT(RunLamppostAt(c()->address(), {"status"}).out, HasSubstr("is corrupt"));
  ASSERT_OK(cluster_->client("C")->Put("own later", "2").status());
  EXPECT_TRUE(kv::SetAsideStores(c()->data_directory()).empty());
  for (const std::string id : {"A", "B"}) cluster_->SetBoth("C", id, LinkProxy::Mode::kOpen);
  WaitForLog(kSetAside);
  more_keys_ = 2;
  ExpectHealed();
  EXPECT_EQ(cluster_->client("A")->Text("own unsent"), "1");
  EXPECT_EQ(cluster_->client("B")->Text("own later"), "2");
}

TEST_F(StoreDamageTest, RecoversRepeatedlyWithTlsAndKeepsEveryStore) {
  TlsDirectory tls;
  ASSERT_OK(tls.Init({"node/A=127.0.0.1", "node/B=127.0.0.1", "node/C=127.0.0.1", "user/ops=admin"}));
  ClusterOptions options = OptionsFor("0");
  options.tls_directory = tls.path();
  options.credentials = tls.WithCertificate("user-ops");
  Start(options);
  for (const int stores : {1, 2}) {
    c()->Kill();
    fs::remove(fs::path(c()->data_directory()) / "CURRENT");
    ASSERT_OK(c()->Launch());
    ExpectHealed();
    EXPECT_EQ(c()->client()->Status()->set_aside_size(), stores);
  }
}

TEST_F(StoreDamageTest, SingleNodeReportsDamageAndKeepsItsData) {
  ClusterOptions options = OptionsFor("1s");
  options.ids = {"A"};
  cluster_ = std::make_unique<Cluster>(options);
  ASSERT_OK(cluster_->StartAll());
  for (int fill = 0; fill < kFills; ++fill) {
    ASSERT_OK(cluster_->client("A")->Fill(PrefixOf(fill), kKeysPerFill, ValueOf(fill)));
  }
  Node* node = cluster_->node("A");
  ASSERT_EQ(node->Stop().value(), 0);
  ASSERT_OK(CompactStore(node->data_directory()));
  ASSERT_OK(node->Start());
  ASSERT_OK(DamageUntilLogged(node, kKeepsStore));
  ASSERT_EQ(node->Stop().value(), 0);
  ASSERT_OK(node->Start());
  const auto everything = node->client()->Everything();
  EXPECT_EQ(everything.status().code(), absl::StatusCode::kDataLoss);
  EXPECT_EQ(ReasonOf(everything.status()), "DATA_CORRUPT");
  int right = 0;
  for (int fill = 0; fill < kFills; ++fill) {
    for (int i = 0; i < kKeysPerFill; i += 50) {
      const auto got =
          node->client()->Get(absl::StrCat(PrefixOf(fill), "000", absl::Dec(i, absl::kZeroPad3)));
      if (!got.ok()) continue;
      EXPECT_EQ(got->value().text(), ValueOf(fill));
      ++right;
    }
  }
  EXPECT_GT(right, 100);
  EXPECT_OK(node->client()->Put("x", "10").status());
  EXPECT_TRUE(kv::SetAsideStores(node->data_directory()).empty());

  ASSERT_EQ(node->Stop().value(), 0);
  const std::string dump = NewTestPath("all");
  const Finished rescue = RunLamppost({"rescue", "--all", node->data_directory(), dump});
  ASSERT_EQ(rescue.exit_code, 0) << rescue.err;
  node->WipeDisk();
  ASSERT_OK(node->Start());
  ASSERT_EQ(RunLamppostAt(node->address(), {"load", dump}).exit_code, 0);
  EXPECT_GT(node->client()->Status()->keys(), kFills * kKeysPerFill - 20u) << "only one block is lost";
  EXPECT_EQ(node->client()->Text("x"), "10");
}

// Two nodes. The parameter says what happens to a table.
class RescueTest : public ::testing::TestWithParam<std::string> {
 protected:
  void SetUp() override { Start({}); }
  void Start(ClusterOptions options) {
    options.ids = {"A", "B"};
    options.links = Links::kProxied;
    cluster_ = std::make_unique<Cluster>(options);
    a_ = cluster_->node("A");
    b_ = cluster_->node("B");
    *a_->flags() = {"--scrub-interval", "1s"};
    *b_->flags() = {"--scrub-interval", "0"};
    ASSERT_OK(cluster_->StartAll());
    ASSERT_OK(a_->client()->Fill("k", 1000, ValueOf(0)));
    ASSERT_OK(cluster_->WaitConverged());
  }
  // A start turns the write-ahead log into a table. The first table is compacted, because RocksDB would
  // otherwise rewrite it while the test damages it.
  static void WriteTable(Node* node) {
    node->Kill();
    if (TablesOf(node).empty()) ASSERT_OK(CompactStore(node->data_directory()));
    ASSERT_OK(kv::RocksDbStorage::Open(node->data_directory(), {}).status());
  }
  // Destroys at least the block with this text, or else the middle of the largest table.
  static void Harm(Node* node, const std::string& text = "") {
    for (const fs::path& table : TablesOf(node)) {
      const std::string bytes = ReadFile(table);
      const size_t at = text.empty() ? bytes.size() / 2 : bytes.find(text);
      if (at == bytes.npos || (text.empty() && table != LargestTable(node))) continue;
      if (GetParam() == "deleted") fs::remove(table);
      if (GetParam() == "truncated") fs::resize_file(table, at);
      if (GetParam() == "flipped") std::fstream(table).seekp(at).put(static_cast<char>(bytes[at] ^ 1));
      return;
    }
    FAIL() << "no table has " << text;
  }
  static absl::Status WaitLog(Node* node, const std::string& text) {
    return WaitFor(text, absl::Seconds(90), [&] { return absl::StrContains(node->Log(), text); });
  }
  static void Do(Node* node, const std::vector<std::string>& words) {
    const Finished finished = RunLamppostAt(node->address(), words);
    ASSERT_EQ(finished.exit_code, 0) << words[0] << ": " << finished.err;
  }
  // Sets A's store aside before A can send its writes, and lets A fill from B.
  void Recover() {
    a_->Kill();
    ASSERT_OK(kv::WithLock(a_->data_directory(), kv::SetStoreAside));
    ASSERT_OK(b_->Start());
    ASSERT_OK(a_->Launch());
    ASSERT_OK(WaitLog(a_, kSetAside));
    ASSERT_OK(a_->WaitServing());
    ASSERT_OK(cluster_->WaitConverged());
  }
  absl::Status WaitHealth(kv::v1::Health health) {
    return WaitFor("A's health", kPatience, [&] { return a_->client()->Status()->health() == health; });
  }
  // Returns the summary.
  std::string Rescue(int exit_code = 0) {
    EXPECT_OK(WaitHealth(kv::v1::HEALTH_IN_SYNC));
    const Finished finished =
        RunLamppostAt(a_->address(), {"rescue", a_->data_directory() + "/damaged-1", dump_});
    EXPECT_EQ(finished.exit_code, exit_code) << finished.err;
    EXPECT_OK(cluster_->WaitConverged());
    return finished.out;
  }
  std::string RefusalOfRescue(Node* node, const std::string& folder) {
    const Finished finished = RunLamppostAt(node->address(), {"rescue", a_->data_directory() + folder});
    return finished.exit_code == 0 ? "" : finished.err;
  }
  void ExpectNoneEmptied() {
    for (Node* node : {a_, b_}) {
      EXPECT_TRUE(node->process()->IsRunning());
      EXPECT_EQ(node->Stop().value(), 0);
      EXPECT_TRUE(kv::SetAsideStores(node->data_directory()).empty());
    }
  }

  std::unique_ptr<Cluster> cluster_;
  Node* a_ = nullptr;
  Node* b_ = nullptr;
  const std::string dump_ = NewTestPath("rescued");
};

TEST_P(RescueTest, WaitsForItsPeerThenFillsAndItsOwnWritesAreRescued) {
  b_->Kill();
  Do(a_, {"put", "a: in the damaged table", "1"});
  Do(a_, {"del", "k000900"});
  WriteTable(a_);
  ASSERT_OK(a_->Start());
  Do(a_, {"map", "put", "map", "in", "another table"});
  WriteTable(a_);
  ASSERT_OK(a_->Start());
  Do(a_, {"put", "k000001", "in the log", "--ttl", "1h"});
  Do(a_, {"del", "k000002"});
  const uint64_t incarnation = a_->client()->Status()->incarnation();
  a_->Kill();
  Harm(a_);
  ASSERT_OK(a_->Launch());
  ASSERT_OK(WaitLog(a_, kKeepsStore));
  EXPECT_TRUE(kv::SetAsideStores(a_->data_directory()).empty());

  ASSERT_NO_FATAL_FAILURE(Recover());
  EXPECT_EQ(a_->client()->Everything()->size(), 1000u);
  EXPECT_NE(a_->client()->Status()->incarnation(), incarnation);
  for (const std::string& text : {a_->Log(), RunLamppostAt(a_->address(), {"status"}).out})
    EXPECT_THAT(text, HasSubstr(absl::StrCat("rescue ", a_->data_directory(), "/damaged-1")));
  EXPECT_THAT(RefusalOfRescue(a_, ""), HasSubstr("/damaged-1"));
  b_->Kill();  // It may have writes that are unreadable in the store.
  ASSERT_OK(WaitHealth(kv::v1::HEALTH_UNREACHABLE));
  EXPECT_THAT(RefusalOfRescue(a_, "/damaged-1"), HasSubstr("not in sync"));
  ASSERT_OK(b_->Start());

  EXPECT_THAT(Rescue(), HasSubstr("unreadable"));
  EXPECT_EQ(b_->client()->Text("a: in the damaged table").has_value(), GetParam() != "deleted");
  EXPECT_EQ(RunLamppostAt(b_->address(), {"map", "get", "map", "in"}).out, "another table\n");
  EXPECT_EQ(b_->client()->Text("k000001"), "in the log");
  EXPECT_TRUE(b_->client()->Get("k000001")->has_expires_at());
  EXPECT_FALSE(b_->client()->Get("k000002")->found());
  EXPECT_EQ(b_->client()->Text("k000500"), ValueOf(0)) << "the peer keeps the keys of the damaged block";

  Do(b_, {"del", "k000001"});
  ASSERT_OK(cluster_->WaitConverged());
  EXPECT_THAT(Rescue(), HasSubstr("already have every readable write"));
  EXPECT_FALSE(b_->client()->Get("k000001")->found());
}

TEST_P(RescueTest, SavesTheKeysAfterLaterWritesAndNamesThoseInDoubt) {
  b_->Kill();
  Do(a_, {"put", "tombstone is lost", "old"});
  WriteTable(a_);
  ASSERT_OK(a_->Start());
  Do(a_, {"put", "tombstone is lost nearby", "target"});
  Do(a_, {"del", "tombstone is lost"});
  WriteTable(a_);
  ASSERT_OK(a_->Start());
  for (const char* key : {"deleted", "rewritten", "k000001"}) Do(a_, {"put", key, "old"});
  a_->Kill();
  Harm(a_, "target");
  ASSERT_NO_FATAL_FAILURE(Recover());
  Do(a_, {"put", "rewritten", "new"});
  Do(a_, {"del", "deleted"});
  const std::string summary = Rescue(/*exit_code=*/6);
  EXPECT_EQ(b_->client()->Text("k000001"), ValueOf(0));
  EXPECT_THAT(ReadFile(dump_), HasSubstr(R"({"key":"k000001","value":"old"})"));
  EXPECT_EQ(b_->client()->Text("rewritten"), "new");
  EXPECT_FALSE(b_->client()->Get("deleted")->found());
  for (const char* key : {"deleted", "rewritten", "tombstone is lost"})
    EXPECT_THAT(summary, HasSubstr(absl::StrCat("  ", key, "\n")));
}

TEST_P(RescueTest, NoNodeEmptiesItselfIfBothAreDamaged) {
  *b_->flags() = *a_->flags();
  for (Node* node : {a_, b_}) WriteTable(node);
  for (Node* node : {a_, b_}) Harm(node);
  for (Node* node : {a_, b_}) ASSERT_OK(node->Launch());
  for (Node* node : {a_, b_}) ASSERT_OK(WaitLog(node, kKeepsStore));
  ExpectNoneEmptied();
}

TEST_P(RescueTest, NoNodeEmptiesItselfIfThePeerHasNotNoticedItsDamage) {
  for (Node* node : {a_, b_}) WriteTable(node);
  ASSERT_OK(b_->Start());
  ASSERT_OK(b_->client()->Everything().status());  // Its cache now hides the damage.
  for (Node* node : {a_, b_}) Harm(node);
  ASSERT_OK(a_->Launch());
  ASSERT_OK(WaitLog(a_, kKeepsStore));
  ASSERT_OK(WaitLog(b_, GetParam() == "deleted" ? "files of the store were deleted" : kKeepsStore));
  ExpectNoneEmptied();
}

TEST_P(RescueTest, PeerThatHasLostItsDiskDoesNotVouchButTheReadableKeysAreRescued) {
  WriteTable(a_);
  ASSERT_OK(a_->Start());
  Do(a_, {"put", "x", "in the log"});
  for (Node* node : {a_, b_}) node->Kill();
  b_->WipeDisk();
  ASSERT_OK(b_->Start());
  Harm(a_);
  ASSERT_OK(a_->Launch());
  ASSERT_OK(WaitLog(a_, "lamppost rescue --all"));
  ExpectNoneEmptied();
  ASSERT_EQ(RunLamppost({"rescue", "--all", a_->data_directory(), dump_}).exit_code, 0);
  for (Node* node : {a_, b_}) node->WipeDisk();
  ASSERT_OK(cluster_->StartAll());
  Do(a_, {"load", dump_});
  ASSERT_OK(cluster_->WaitConverged());
  EXPECT_EQ(b_->client()->Text("x"), "in the log");
  const std::map<std::string, uint64_t> keys_min = {{"flipped", 980}, {"truncated", 300}, {"deleted", 1}};
  EXPECT_GE(b_->client()->Status()->keys(), keys_min.at(GetParam()));
}

INSTANTIATE_TEST_SUITE_P(Table, RescueTest, ::testing::Values("truncated", "deleted", "flipped"),
                         [](const auto& test) { return test.param; });

}  // namespace
}  // namespace lamppost::testing
