// Sessions on real processes: every node returns the data that the client has already read or written at
// other nodes, or reports before the deadline that it lacks this data.
#include <chrono>
#include <string>
#include <thread>

#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "clients/cpp/client.h"
#include "gmock/gmock.h"
#include "gtest/gtest.h"
#include "services/common/address.h"
#include "services/common/error.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

using ::testing::HasSubstr;
namespace v1 = kv::v1;

uint64_t CounterOf(const v1::Session& session, const std::string& node_id) {
  uint64_t counter = 0;
  for (const auto& entry : session.version_vector()) {
    if (entry.origin().node_id() == node_id) counter = std::max(counter, entry.counter());
  }
  return counter;
}

class SessionTest : public ::testing::Test {
 protected:
  SessionTest() : cluster_(Options()) {}
  void SetUp() override { ASSERT_OK(cluster_.StartAll()); }

  static ClusterOptions Options() {
    ClusterOptions options;
    options.links = Links::kProxied;
    return options;
  }

  // Sets the mode of all links between B and the other nodes.
  void SetLinksOfB(LinkProxy::Mode mode) {
    for (const char* other : {"A", "C"}) cluster_.SetBoth("B", other, mode);
  }

  absl::StatusOr<v1::GetResponse> Get(const std::string& id, const std::string& key,
                                      const v1::Session& session,
                                      absl::Duration timeout = absl::Seconds(10)) {
    v1::GetRequest request;
    request.set_key(key);
    *request.mutable_session() = session;
    return KvClient(cluster_.node(id)->address(), timeout).Get(request);
  }

  client::ClientOptions ClientOf(const std::vector<std::string>& ids) {
    client::ClientOptions options;
    for (const std::string& id : ids) options.nodes.push_back(*ParseAddress(cluster_.node(id)->address()));
    options.session = std::make_shared<client::ClientSession>();
    return options;
  }

  Cluster cluster_;
};

TEST_F(SessionTest, EveryResponseSessionCoversItsData) {
  KvClient* a = cluster_.client("A");
  const auto put = a->Put("x", "1");
  ASSERT_OK(put.status());
  EXPECT_GE(CounterOf(put->session(), "A"), put->version().counter());
  const auto got = a->Get("x");
  ASSERT_OK(got.status());
  EXPECT_GE(CounterOf(got->session(), "A"), put->version().counter());
  const auto written = a->Write(Batch({{"y", "1"}}));
  ASSERT_OK(written.status());
  EXPECT_GE(CounterOf(written->session(), "A"), written->version().counter());
  const auto page = a->Scan({});
  ASSERT_OK(page.status());
  EXPECT_GE(CounterOf(page->session(), "A"), written->version().counter());
  const auto deleted = a->Delete("x");
  ASSERT_OK(deleted.status());
  EXPECT_GE(CounterOf(deleted->session(), "A"), deleted->version().counter());
  const auto gone = a->Get("x");
  ASSERT_OK(gone.status());
  EXPECT_GE(CounterOf(gone->session(), "A"), deleted->version().counter());
}

// A client that only keeps the session of the latest answer must not lose its write at A by writing at B.
TEST_F(SessionTest, EveryResponseSessionCoversThatOfItsRequest) {
  SetLinksOfB(LinkProxy::Mode::kCut);
  const auto at_a = cluster_.client("A")->Put("x", "new");
  ASSERT_OK(at_a.status());
  const auto expect_covered = [&](const auto& response) {
    EXPECT_GE(CounterOf(response.session(), "A"), at_a->version().counter()) << response.GetTypeName();
    EXPECT_GE(CounterOf(response.session(), "B"), response.version().counter());
    EXPECT_FALSE(Get("B", "x", response.session(), absl::Milliseconds(300)).ok()) << "B lacks the write";
  };
  KvClient* const b = cluster_.client("B");
  v1::PutRequest put;
  put.set_key("y");
  put.mutable_value()->set_text("1");
  put.set_request_id("repeated");
  *put.mutable_session() = at_a->session();
  for (int attempt = 0; attempt < 2; ++attempt) expect_covered(b->Put(put).value());
  v1::DeleteRequest deletion;
  deletion.set_key("y");
  *deletion.mutable_session() = at_a->session();
  expect_covered(b->Delete(deletion).value());
  v1::WriteRequest write = Batch({{"z", "1"}});
  *write.mutable_session() = at_a->session();
  expect_covered(b->Write(write).value());

  grpc::ClientContext context;
  const auto bulk = b->stub()->BulkWrite(&context);
  v1::BulkWriteRequest batch;
  *batch.mutable_operations() = write.operations();
  *batch.mutable_session() = at_a->session();
  v1::BulkWriteResponse answer;
  ASSERT_TRUE(bulk->Write(batch) && bulk->Read(&answer) && bulk->WritesDone() && bulk->Finish().ok());
  expect_covered(answer);
}

// B never receives A's first write, because C has replaced it. The session must name it all the same.
TEST_F(SessionTest, AReadRepeatsWritesOfTheSessionThatHaveBeenReplaced) {
  SetLinksOfB(LinkProxy::Mode::kCut);
  const auto first = cluster_.client("A")->Put("x", "1");
  ASSERT_OK(cluster_.WaitText("C", "x", "1", kPatience));
  ASSERT_OK(cluster_.client("C")->Put("x", "2").status());
  ASSERT_OK(cluster_.WaitText("A", "x", "2", kPatience));
  SetLinksOfB(LinkProxy::Mode::kOpen);
  const auto got = Get("B", "other", first->session(), kPatience);
  ASSERT_OK(got.status());
  EXPECT_GE(CounterOf(got->session(), "A"), first->version().counter());
}

TEST_F(SessionTest, ReadAtAnotherNodeWaitsForTheClientsWrite) {
  SetLinksOfB(LinkProxy::Mode::kStalled);
  const auto put = cluster_.client("A")->Put("x", "1");
  ASSERT_OK(put.status());
  EXPECT_FALSE(cluster_.client("B")->Get("x")->found()) << "a read without a session must not wait";
  absl::StatusOr<v1::GetResponse> got;
  std::thread reader([&] { got = Get("B", "x", put->session(), absl::Seconds(30)); });
  // The reader must wait, because B cannot have the write yet.
  EXPECT_FALSE(cluster_.client("B")->Get("x")->found());
  SetLinksOfB(LinkProxy::Mode::kOpen);
  reader.join();
  ASSERT_OK(got.status());
  EXPECT_EQ(got->value().text(), "1");
}

TEST_F(SessionTest, ReadFailsBeforeItsDeadlineIfTheNodeIsBehind) {
  SetLinksOfB(LinkProxy::Mode::kCut);
  const auto put = cluster_.client("A")->Put("x", "1");
  ASSERT_OK(put.status());
  const absl::Time begun = absl::Now();
  const absl::Status behind = Get("B", "x", put->session(), absl::Seconds(1)).status();
  EXPECT_LT(absl::Now() - begun, absl::Seconds(1));
  EXPECT_EQ(behind.code(), absl::StatusCode::kUnavailable) << behind;
  EXPECT_EQ(ReasonOf(behind), "SESSION_AHEAD");
  EXPECT_TRUE(RetryDelayMs(behind).has_value());
  EXPECT_THAT(std::string(behind.message()), HasSubstr("the session has A.1 up to"));
  v1::ScanRequest scan;
  *scan.mutable_session() = put->session();
  const absl::Status scanned = KvClient(cluster_.node("B")->address(), absl::Seconds(1)).Scan(scan).status();
  EXPECT_EQ(ReasonOf(scanned), "SESSION_AHEAD") << scanned;
  // Reads without a session, and reads at C, do not wait.
  EXPECT_OK(cluster_.client("B")->Get("x").status());
  EXPECT_OK(Get("C", "x", put->session()).status());
}

TEST_F(SessionTest, ClientReadsItsOwnWritesAfterFailover) {
  client::Client writer(ClientOf({"A", "B", "C"}));
  SetLinksOfB(LinkProxy::Mode::kCut);
  for (int i = 0; i < 20; ++i) {
    ASSERT_TRUE(writer.Put(absl::StrCat("k", i), client::TextValue(absl::StrCat(i))).ok());
  }
  ASSERT_OK(cluster_.WaitText("C", "k19", "19", absl::Seconds(5)));
  cluster_.node("A")->Kill();
  // B is next in the list and reports that it lacks the session. C has all writes.
  for (int i = 0; i < 20; ++i) {
    const auto got = writer.Get(absl::StrCat("k", i));
    ASSERT_TRUE(got.ok()) << got.status;
    EXPECT_EQ(got.response.value().text(), absl::StrCat(i));
  }
}

TEST_F(SessionTest, WriteIsOrderedAfterTheSessionWithoutWaiting) {
  client::ClientOptions options = ClientOf({"A"});
  client::Client at_a(options);
  SetLinksOfB(LinkProxy::Mode::kCut);
  for (int i = 0; i < 50; ++i) ASSERT_TRUE(at_a.Put("x", client::TextValue("seen at A")).ok());
  client::ClientOptions at_b_options = ClientOf({"B"});
  at_b_options.session = options.session;
  client::Client at_b(at_b_options);
  const auto put = at_b.Put("x", client::TextValue("after it"));
  ASSERT_TRUE(put.ok()) << put.status;
  SetLinksOfB(LinkProxy::Mode::kOpen);
  ASSERT_OK(cluster_.WaitConverged());
  for (const char* id : {"A", "B", "C"}) {
    EXPECT_EQ(cluster_.client(id)->Text("x"), "after it") << id;
    EXPECT_EQ(cluster_.client(id)->Status()->conflicts(), 0u)
        << id << ": the session covers A's write, so B's write must not conflict";
  }
}

TEST_F(SessionTest, ShutdownEndsWaitingReads) {
  SetLinksOfB(LinkProxy::Mode::kStalled);
  const auto put = cluster_.client("A")->Put("x", "1");
  ASSERT_OK(put.status());
  absl::StatusOr<v1::GetResponse> got;
  std::thread reader([&] { got = Get("B", "x", put->session(), absl::Seconds(60)); });
  // Gives the reader time to start waiting. The test passes in either order.
  absl::SleepFor(absl::Milliseconds(200));
  const absl::Time begun = absl::Now();
  EXPECT_EQ(cluster_.node("B")->Stop().value_or(-1), 0);
  reader.join();
  EXPECT_LT(absl::Now() - begun, absl::Seconds(15));
  EXPECT_EQ(got.status().code(), absl::StatusCode::kUnavailable) << got.status();
}

TEST_F(SessionTest, RejectsMalformedSessionsWithoutAdvancingTheClock) {
  const auto put = cluster_.client("A")->Put("x", "1");
  ASSERT_OK(put.status());
  const uint64_t clock_before = cluster_.client("A")->Status()->clock().counter();
  v1::Session twice = put->session();
  *twice.add_version_vector() = twice.version_vector(0);
  v1::Session zero = put->session();
  zero.mutable_version_vector(0)->set_counter(0);
  v1::Session invalid_node = put->session();
  invalid_node.mutable_version_vector(0)->mutable_origin()->set_node_id("no good");
  invalid_node.mutable_version_vector(0)->set_counter(uint64_t{1} << 40);
  v1::Session no_incarnation = put->session();
  no_incarnation.mutable_version_vector(0)->mutable_origin()->set_incarnation(0);
  v1::Session many;
  for (uint64_t i = 1; i <= 10'001; ++i) {
    auto* entry = many.add_version_vector();
    entry->mutable_origin()->set_node_id("A");
    entry->mutable_origin()->set_incarnation(i);
    entry->set_counter(1);
  }
  for (const v1::Session& session : {twice, zero, invalid_node, no_incarnation, many}) {
    EXPECT_EQ(ReasonOf(Get("A", "x", session).status()), "SESSION_INVALID");
    v1::ScanRequest scan;
    *scan.mutable_session() = session;
    EXPECT_EQ(ReasonOf(cluster_.client("A")->Scan(scan).status()), "SESSION_INVALID");
    v1::PutRequest again;
    again.set_key("x");
    again.mutable_value()->set_text("2");
    *again.mutable_session() = session;
    const absl::Status refused = cluster_.client("A")->Put(again).status();
    EXPECT_EQ(refused.code(), absl::StatusCode::kInvalidArgument);
    EXPECT_EQ(ReasonOf(refused), "SESSION_INVALID");
  }
  EXPECT_EQ(cluster_.client("A")->Text("x"), "1");
  EXPECT_LT(cluster_.client("A")->Status()->clock().counter(), clock_before + 10000);
}

TEST_F(SessionTest, RejectsASessionFarAheadOfTheClock) {
  v1::Session session = cluster_.client("A")->Put("x", "1")->session();
  session.mutable_version_vector(0)->set_counter(uint64_t{1} << 60);
  const absl::Status refused = Get("A", "x", session).status();
  EXPECT_EQ(refused.code(), absl::StatusCode::kOutOfRange) << refused;
  EXPECT_EQ(ReasonOf(refused), "CLOCK_TOO_FAR_AHEAD");
  v1::PutRequest put;
  put.set_key("x");
  put.mutable_value()->set_text("2");
  *put.mutable_session() = session;
  EXPECT_EQ(ReasonOf(cluster_.client("A")->Put(put).status()), "CLOCK_TOO_FAR_AHEAD");
  EXPECT_EQ(cluster_.client("A")->Text("x"), "1");
}

}  // namespace
}  // namespace lamppost::testing
