#include "services/kv/server/calls/kv_service.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <atomic>
#include <chrono>
#include <deque>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/synchronization/notification.h"
#include "services/common/error.h"
#include "services/common/grpc_status.h"
#include "services/kv/core/node/raw_node.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/driver/testing/driver_parts.h"
#include "services/storage/testing/memory_storage.h"

namespace lamppost::kv {
namespace {

// Can run a function right after each snapshot is taken.
class InterruptedStorage : public MemoryStorage {
 public:
  std::unique_ptr<StoreReader> Snapshot() const override {
    std::unique_ptr<StoreReader> snapshot = MemoryStorage::Snapshot();
    if (after_snapshot) after_snapshot();
    return snapshot;
  }
  std::function<void()> after_snapshot;
};

class ScanTest : public ::testing::Test {
 protected:
  void SetUp() override { StoreVersionVector({}); }

  void StoreVersionVector(const VersionVector& version_vector) {
    State state;
    state.version_vector = version_vector;
    WriteBatch batch;
    batch.Put(Space::kMeta, std::string(kStateKey), EncodeState(state));
    ASSERT_TRUE(storage_.Commit(batch, Durability::kSync).ok());
  }

  void Put(const std::string& key, std::optional<std::string> text) {
    Version version;
    version.timestamp = {1, {"A", 1}};
    if (text) version.value = Value{Value::Kind::kText, *std::move(text)};
    WriteBatch batch;
    batch.Put(Space::kData, key, RecordEncoder(&dictionary_).Encode(version, Arrival()));
    batch.Put(Space::kMeta, std::string(kDictionaryKey), EncodeDictionary(dictionary_));
    ASSERT_TRUE(storage_.Commit(batch, Durability::kSync).ok());
  }

  std::vector<std::string> Keys(const v1::ScanRequest& request, std::string* token = nullptr) {
    v1::ScanResponse response;
    EXPECT_TRUE(Page(request, &response).ok());
    std::vector<std::string> keys;
    for (const v1::KeyValue& entry : response.entries()) keys.push_back(entry.key());
    if (token != nullptr) *token = response.next_page_token();
    return keys;
  }

  absl::Status Page(const v1::ScanRequest& request, v1::ScanResponse* response) {
    ReadSession session(&published_);
    return ScanPage({storage_.Snapshot(), UnixMs()}, request, &session, response);
  }

  // Scans all keys in pages of this size.
  std::vector<std::string> AllKeys(v1::ScanRequest request, uint32_t page_size) {
    request.set_page_size(page_size);
    std::vector<std::string> all;
    std::string token;
    do {
      request.set_page_token(token);
      const std::vector<std::string> page = Keys(request, &token);
      EXPECT_LE(page.size(), page_size);
      all.insert(all.end(), page.begin(), page.end());
    } while (!token.empty());
    return all;
  }

  std::string ReasonOf(const v1::ScanRequest& request) {
    v1::ScanResponse response;
    return ErrorReason(Page(request, &response));
  }

  InterruptedStorage storage_;
  Dictionary dictionary_;
  PublishedVersionVectors published_;
};

using KeyList = std::vector<std::string>;

TEST_F(ScanTest, GroupsKeysByTheirNextDelimiter) {
  for (const char* key : {"app/a", "app/b/1", "app/b/2", "app/b/x/3", "app/c:1", "other/1"}) Put(key, "v");
  Put("app/b/gone", std::nullopt);
  v1::ScanRequest request;
  request.set_prefix("app/");
  request.set_delimiters("/:");
  request.set_keys_only(true);
  request.set_page_size(2);
  const auto next_page = [&] {
    const PublishedVersionVectors published;
    ReadSession session(&published);
    v1::ScanResponse page;
    EXPECT_TRUE(ScanPage({storage_.Snapshot(), UnixMs()}, request, &session, &page).ok());
    request.set_page_token(page.next_page_token());
    return page;
  };
  const v1::ScanResponse first = next_page();
  ASSERT_EQ(first.entries_size(), 1);
  EXPECT_EQ(first.entries(0).type(), v1::VALUE_TYPE_TEXT);
  ASSERT_EQ(first.groups_size(), 1);
  EXPECT_EQ(first.groups(0).prefix(), "app/b/");
  EXPECT_EQ(first.groups(0).keys(), 3u);
  EXPECT_GT(first.groups(0).stored_bytes(), 3 * first.entries(0).stored_bytes());
  EXPECT_GT(first.absent_bytes(), 0u);
  const v1::ScanResponse second = next_page();
  ASSERT_EQ(second.groups_size(), 1);
  EXPECT_EQ(second.groups(0).prefix(), "app/c:");
  EXPECT_EQ(second.next_page_token(), "");
}

TEST_F(ScanTest, FiltersByPrefixAndRangeAndSkipsTombstones) {
  for (const char* key : {"a", "b", "b1", "b2", "c"}) Put(key, "v");
  Put("b1", std::nullopt);
  v1::ScanRequest request;
  EXPECT_EQ(Keys(request), (KeyList{"a", "b", "b2", "c"}));
  request.set_prefix("b");
  EXPECT_EQ(Keys(request), (KeyList{"b", "b2"}));
  request.clear_prefix();
  request.set_start_key("b1");
  request.set_end_key("c");
  EXPECT_EQ(Keys(request), (KeyList{"b2"}));
}

TEST_F(ScanTest, AcceptsTheHighestUnicodeCharacterAsPrefix) {
  Put("\xF4\x8F\xBF\xBF", "last of Unicode");
  Put("\xF4\x8F\xBF\xBFx", "below it");
  Put("z", "elsewhere");
  v1::ScanRequest request;
  request.set_prefix("\xF4\x8F\xBF\xBF");
  EXPECT_EQ(Keys(request).size(), 2u);
}

TEST_F(ScanTest, LimitsPageBytesButReturnsAtLeastOneKey) {
  Put("a", std::string(600, 'x'));
  Put("b", std::string(600, 'x'));
  v1::ScanRequest request;
  request.set_page_bytes_max(1000);
  EXPECT_EQ(Keys(request).size(), 1u);
  request.set_page_bytes_max(10);
  EXPECT_EQ(Keys(request).size(), 1u);
  request.set_keys_only(true);
  EXPECT_EQ(Keys(request).size(), 2u);
}

TEST_F(ScanTest, ReverseScanReturnsKeysInDescendingOrder) {
  for (const char* key : {"a", "b", "b1", "b2", "c"}) Put(key, "v");
  Put("b1", std::nullopt);
  v1::ScanRequest request;
  request.set_reverse(true);
  EXPECT_EQ(Keys(request), (KeyList{"c", "b2", "b", "a"}));
  request.set_prefix("b");
  EXPECT_EQ(Keys(request), (KeyList{"b2", "b"}));
  request.clear_prefix();
  request.set_start_key("b");
  request.set_end_key("c");
  EXPECT_EQ(Keys(request), (KeyList{"b2", "b"}));
}

TEST_F(ScanTest, ReturnsEachKeyOnceAcrossPagesInBothDirections) {
  KeyList all;
  for (int i = 100; i < 200; ++i) {
    Put(absl::StrCat("k", i), "v");
    if (i % 5 == 0) {
      Put(absl::StrCat("k", i), std::nullopt);
    } else {
      all.push_back(absl::StrCat("k", i));
    }
  }
  v1::ScanRequest request;
  EXPECT_EQ(AllKeys(request, 7), all);
  std::reverse(all.begin(), all.end());
  request.set_reverse(true);
  EXPECT_EQ(AllKeys(request, 7), all);
  request.set_start_key("k110");
  request.set_end_key("k120");
  EXPECT_EQ(AllKeys(request, 1), (KeyList{"k119", "k118", "k117", "k116", "k114", "k113", "k112", "k111"}));
}

TEST_F(ScanTest, PageTokenStaysValidAfterWrites) {
  for (const char* key : {"a", "b", "c", "d"}) Put(key, "v");
  v1::ScanRequest request;
  request.set_page_size(2);
  std::string token;
  EXPECT_EQ(Keys(request, &token), (KeyList{"a", "b"}));
  Put("b", std::nullopt);  // The key that the token refers to.
  Put("aa", "v");
  Put("bb", "v");
  request.set_page_token(token);
  EXPECT_EQ(Keys(request), (KeyList{"bb", "c"}));
  request.clear_page_token();
  request.set_reverse(true);
  EXPECT_EQ(Keys(request, &token), (KeyList{"d", "c"}));
  Put("c", std::nullopt);
  Put("cc", "v");
  request.set_page_token(token);
  EXPECT_EQ(Keys(request), (KeyList{"bb", "aa"}));
}

TEST_F(ScanTest, CountsAllKeysInASinglePageWithoutListingThem) {
  for (int i = 0; i < 3000; ++i) Put(absl::StrCat("k", 10000 + i), std::string(2000, 'x'));
  Put("k10000", std::nullopt);
  v1::ScanRequest request;
  request.set_count_only(true);
  request.set_prefix("k1");
  v1::ScanResponse response;
  ASSERT_TRUE(Page(request, &response).ok());
  EXPECT_EQ(response.count(), 2999u);
  EXPECT_EQ(response.entries_size(), 0);
  EXPECT_EQ(response.next_page_token(), "");
  response.Clear();
  request.set_reverse(true);
  ASSERT_TRUE(Page(request, &response).ok());
  EXPECT_EQ(response.count(), 2999u);
}

TEST_F(ScanTest, HidesInternalKeys) {
  Put(std::string("\0member/A", 9), "v");
  Put("\x01", "v");
  v1::ScanRequest request;
  EXPECT_EQ(Keys(request), (KeyList{"\x01"}));
  request.set_reverse(true);
  EXPECT_EQ(Keys(request), (KeyList{"\x01"}));
  request.set_start_key(std::string("\0", 1));
  EXPECT_EQ(Keys(request), (KeyList{"\x01"}));
  request.clear_start_key();
  request.set_prefix(std::string("\0member", 7));
  EXPECT_TRUE(Keys(request).empty());
}

TEST_F(ScanTest, SessionCoversReadVersionsUnlessPartiallySynced) {
  const Origin a{"A", 1};
  Put("k", "v");  // Version 1@A.
  v1::ScanResponse response;
  ASSERT_TRUE(Page(v1::ScanRequest(), &response).ok());
  EXPECT_EQ(response.session().version_vector_size(), 0) << "the version vector does not cover the version";
  StoreVersionVector({{a, 3}});
  response.Clear();
  ASSERT_TRUE(Page(v1::ScanRequest(), &response).ok());
  ASSERT_EQ(response.session().version_vector_size(), 1);
  EXPECT_EQ(response.session().version_vector(0).counter(), 1u)
      << "a commit that is not published yet covers the version";
  published_.SetLastWrites({{a, 2}}, nullptr);  // Counter 3 is not a write.
  published_.Publish({{a, 3}});
  response.Clear();
  ASSERT_TRUE(Page(v1::ScanRequest(), &response).ok());
  ASSERT_EQ(response.session().version_vector_size(), 1);
  EXPECT_EQ(response.session().version_vector(0).counter(), 2u);
}

// A read can find a commit whose origins are not published yet.
TEST_F(ScanTest, ReturnsTimestampsOfPublishedAndOfNewOrigins) {
  dictionary_.origins = {{"B", 1}};
  published_.SetLists({}, dictionary_.origins);
  Put("k", "v");  // Version 1@A.
  for (const bool is_published : {false, true}) {
    if (is_published) published_.SetLists({}, dictionary_.origins);
    v1::ScanResponse response;
    ASSERT_TRUE(Page(v1::ScanRequest(), &response).ok());
    ASSERT_EQ(response.entries_size(), 1);
    EXPECT_EQ(response.entries(0).version().node_id(), "A") << is_published;
  }
}

TEST_F(ScanTest, RejectsInvalidRangesAndPageTokens) {
  v1::ScanRequest both;
  both.set_prefix("a");
  both.set_end_key("b");
  EXPECT_EQ(ReasonOf(both), "SCAN_RANGE_INVALID");
  v1::ScanRequest swapped;
  swapped.set_start_key("b");
  swapped.set_end_key("a");
  EXPECT_EQ(ReasonOf(swapped), "SCAN_RANGE_INVALID");
  v1::ScanRequest token;
  token.set_page_token("!!");
  EXPECT_EQ(ReasonOf(token), "PAGE_TOKEN_INVALID");
  token.set_page_token("eg");  // Encodes "z".
  token.set_prefix("a");
  EXPECT_EQ(ReasonOf(token), "PAGE_TOKEN_INVALID");
  token.set_reverse(true);
  EXPECT_EQ(ReasonOf(token), "PAGE_TOKEN_INVALID");
  token.clear_prefix();
  token.set_page_token("AA");  // Encodes NUL, with which the store's own keys begin.
  EXPECT_EQ(ReasonOf(token), "PAGE_TOKEN_INVALID");
}

TEST_F(ScanTest, ReportsCorruptData) {
  WriteBatch batch;
  batch.Put(Space::kData, "k", "garbage");
  ASSERT_TRUE(storage_.Commit(batch, Durability::kSync).ok());
  EXPECT_EQ(ReasonOf(v1::ScanRequest()), "DATA_CORRUPT");
}

// Otherwise, a watch that starts from the session would never report the missing write.
TEST_F(ScanTest, SessionCoversNoWriteThatThePageLacks) {
  Put("b", "v");  // Version 1@A.1, part of an unfinished Sync.
  storage_.after_snapshot = [this] {
    Put("a", "v");  // The rest of the Sync, also 1@A.1.
    StoreVersionVector({{Origin{"A", 1}, 1}});
  };
  v1::ScanResponse response;
  ASSERT_TRUE(Page(v1::ScanRequest(), &response).ok());
  EXPECT_EQ(response.entries_size(), 1);
  EXPECT_EQ(response.session().version_vector_size(), 0);
}

TEST(FairQueue, ServesAnotherClientSoonEvenIfItIsFull) {
  FairQueue<int> queue(4);
  for (int item = 1; item <= 4; ++item) EXPECT_EQ(queue.Push("greedy", item), std::nullopt);
  EXPECT_EQ(queue.Push("greedy", 5), 5);
  EXPECT_EQ(queue.Push("modest", 10), 4);
  for (const int item : {1, 10, 2, 3}) EXPECT_EQ(queue.Pop(), item);
}

TEST_F(ScanTest, EndsAPageAfterLargeValuesEvenIfItOmitsThem) {
  for (char key = 'a'; key <= 'z'; ++key) Put({key}, std::string(1 << 20, 'v'));
  v1::ScanRequest request;
  request.set_keys_only(true);
  EXPECT_EQ(Keys(request).size(), 16u);
  EXPECT_EQ(AllKeys(request, 100).size(), 26u);
}

// Begins with one scan that is stuck in the store, a full queue behind it, and one scan too many.
class QueuedScansTest : public ::testing::Test {
 protected:
  static constexpr size_t kScans = 1 + KvServiceImpl::kQueuedScansMax + 1;

  struct Scan {
    grpc::ClientContext context;
    v1::ScanRequest request;
    v1::ScanResponse response;
  };

  void SetUp() override {
    ASSERT_NO_FATAL_FAILURE(StartServer());
    storage_.after_snapshot = [this] {
      ++pages_;
      store_continues_.WaitForNotification();
    };
    StartScan();
    ASSERT_TRUE(testing::Await([this] { return pages_ == 1; }));
    while (scans_.size() < kScans) StartScan();
    ASSERT_TRUE(testing::Await([this] { return ended_ == 1; }));
  }

  void TearDown() override {
    if (!store_continues_.HasBeenNotified()) store_continues_.Notify();
    EXPECT_TRUE(testing::Await([this] { return ended_ == scans_.size(); }));
    if (server_) server_->Shutdown();
    if (driver_) driver_->Stop();
  }

  void StartServer() {
    ReplicatorOptions options;
    options.node_id = "A";
    options.cluster = "test";
    options.boot_id = 1;
    node_ = RawNode::Open(options, &driver_storage_).value();
    driver_ = std::make_unique<Driver>(DriverOptions(), node_.get(), &driver_storage_, &outbox_);
    node_context_ = std::make_unique<NodeContext>("A", node_->clock(), driver_.get());
    service_ =
        std::make_unique<KvServiceImpl>(Limits(), BulkLimits(), node_context_.get(), &storage_, nullptr);
    ASSERT_TRUE(driver_->Start().ok());
    server_ =
        grpc::ServerBuilder().SetMaxReceiveMessageSize(-1).RegisterService(service_.get()).BuildAndStart();
    stub_ = v1::KvService::NewStub(server_->InProcessChannel({}));
  }

  void StartScan() {
    Scan& scan = scans_.emplace_back();
    stub_->async()->Scan(&scan.context, &scan.request, &scan.response, [this](const grpc::Status& status) {
      if (status.ok()) ++answered_;
      if (ErrorReason(FromGrpcStatus(status)) == "OVERLOADED") ++overloaded_;
      ++ended_;
    });
  }

  grpc::Status Get(size_t field_bytes = 0) {
    grpc::ClientContext context;
    context.set_deadline(std::chrono::system_clock::now() + std::chrono::seconds(20));
    v1::GetRequest request;
    request.set_key("k");
    if (field_bytes > 0) request.add_fields(std::string(field_bytes, 'f'));
    v1::GetResponse response;
    return stub_->Get(&context, request, &response);
  }

  absl::Notification store_continues_;
  std::atomic<size_t> pages_{0};  // Read from the store.
  std::atomic<size_t> ended_{0};
  std::atomic<size_t> answered_{0};
  std::atomic<size_t> overloaded_{0};
  InterruptedStorage storage_;
  MemoryStorage driver_storage_;  // The driver takes snapshots, too.
  testing::NoPeers outbox_;
  std::unique_ptr<RawNode> node_;
  std::unique_ptr<Driver> driver_;
  std::unique_ptr<NodeContext> node_context_;
  std::unique_ptr<KvServiceImpl> service_;
  std::unique_ptr<grpc::Server> server_;
  std::unique_ptr<v1::KvService::Stub> stub_;
  std::deque<Scan> scans_;
};

TEST_F(QueuedScansTest, DoNotDelayOtherCalls) {
  EXPECT_TRUE(Get().ok());
}

TEST_F(QueuedScansTest, DoNotDelayAGetWithALargeRequest) {
  EXPECT_TRUE(Get(/*field_bytes=*/kReadRequestBytesMax / 2).ok());
  EXPECT_EQ(ErrorReason(FromGrpcStatus(Get(kReadRequestBytesMax))), "REQUEST_UNREADABLE");
}

TEST_F(QueuedScansTest, AreAnsweredUnlessTheQueueWasFull) {
  store_continues_.Notify();
  ASSERT_TRUE(testing::Await([this] { return ended_ == kScans; }));
  EXPECT_EQ(overloaded_, 1u);
  EXPECT_EQ(answered_, kScans - 1);
  StartScan();
  EXPECT_TRUE(testing::Await([this] { return answered_ == kScans; }));
}

TEST_F(QueuedScansTest, AreSkippedIfTheirCallersHaveGone) {
  for (Scan& scan : scans_) scan.context.TryCancel();
  ASSERT_TRUE(testing::Await([this] { return ended_ == kScans; }));
  ASSERT_TRUE(Get().ok());
  store_continues_.Notify();
  server_->Shutdown();
  // The server learns of each cancellation a moment later, so it may still read some pages.
  EXPECT_LT(pages_, KvServiceImpl::kQueuedScansMax);
}

}  // namespace
}  // namespace lamppost::kv
