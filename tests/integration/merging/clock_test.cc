// Which of two concurrent writes wins with each clock, and how the clocks behave in crashes and changes.
#include <algorithm>
#include <atomic>
#include <string>
#include <thread>

#include "clients/cpp/client.h"
#include "services/common/duration_proto.h"
#include "services/common/enum_word.h"
#include "tests/integration/merging/fixture.h"
#include "tests/integration/testing/ports.h"
#include "tests/integration/testing/scrape.h"

namespace lamppost::testing {
namespace {

using ::testing::ElementsAre;

class Clocks : public MergingTest {
 protected:
  void MakeBusy(const std::string& id, int writes) {
    for (int i = 0; i < writes; ++i) ASSERT_OK(client(id)->Put("other", "v").status());
  }
  void Crash(const std::string& id) {
    node(id)->Kill();
    ASSERT_OK(node(id)->Start());
  }
  void RestartWith(const std::string& id, const std::vector<std::string>& flags) {
    ASSERT_OK(node(id)->Stop().status());
    *node(id)->flags() = flags;
    ASSERT_OK(node(id)->Start());
  }
  // A writes first, and B later, while they are cut off from each other.
  void WriteTheFlagAtAThenAtB() {
    Put("A", "flag", "on");
    absl::SleepFor(absl::Milliseconds(50));
    Put("B", "flag", "off");
    Heal();
  }
  // Returns how far kill -9 moves the clock of A.
  uint64_t JumpOfACrash() {
    const uint64_t before = Call("A", &Kv::Status).clock().counter();
    Crash("A");
    const uint64_t after = Put("A", "x", "after the crash").version().counter();
    EXPECT_GT(after, before);
    return after - before;
  }
};

TEST_F(Clocks, LogicalIsTheDefaultAndCountsFromOne) {
  cluster_ = std::make_unique<Cluster>(OneNode());
  ASSERT_OK(cluster_->StartAll());
  const kv::v1::StatusResponse status = Call("A", &Kv::Status);
  EXPECT_EQ(status.clock_kind(), kv::v1::CLOCK_KIND_LOGICAL);
  uint64_t last = status.clock().counter();
  for (int i = 0; i < 3; ++i) {
    const kv::v1::PutResponse put = Put("A", "x", "v");
    EXPECT_GT(put.version().counter(), last);
    EXPECT_LE(put.version().counter(), last + 3) << "a call has three events: request, write and response";
    last = put.clock().counter();
  }
  EXPECT_LT(last, 20u);
}

TEST_F(Clocks, BusierNodeWinsWithTheLogicalClock) {
  Start({"A", "B"}, "logical");
  Isolate("A");
  MakeBusy("A", 50);
  WriteTheFlagAtAThenAtB();
  ExpectEverywhere("flag", "on");
  EXPECT_THAT(Conflicts("B"), ElementsAre("flag: off lost to on"));
}

TEST_F(Clocks, LaterWriteWinsWithTheHybridClock) {
  Start({"A", "B"}, "hybrid");
  Isolate("A");
  MakeBusy("A", 50);
  WriteTheFlagAtAThenAtB();
  ExpectEverywhere("flag", "off");
  EXPECT_THAT(Conflicts("B"), ElementsAre("flag: on lost to off"));
}

TEST_F(Clocks, LaterWriteWinsRightAfterACrashOfTheOtherNode) {
  Start({"A", "B"}, "hybrid");
  for (int round = 0; round < 3; ++round) {
    Isolate("A");
    MakeBusy("A", 50);
    Crash("A");
    WriteTheFlagAtAThenAtB();
    ExpectEverywhere("flag", "off");
  }
}

TEST_F(Clocks, HybridTimestampIsTheTimeOfTheWrite) {
  Start({"A", "B"}, "hybrid");
  const absl::Time before = absl::Now();
  const absl::Time written = absl::FromUnixMicros(Put("A", "x", "v").version().counter());
  EXPECT_GE(written, before - absl::Milliseconds(1));
  EXPECT_LE(written, absl::Now() + absl::Milliseconds(1));
  EXPECT_EQ(Call("A", &Kv::Status).clock_kind(), kv::v1::CLOCK_KIND_HYBRID);
  const kv::v1::PeerStatus peer = cluster_->PeerOf("A", "B");
  EXPECT_TRUE(peer.has_clock_offset());
  EXPECT_NEAR(SignedMsOf(peer.clock_offset()), 0, 1) << "both nodes have the same wall clock";
}

TEST_F(Clocks, CrashOfAQuietNodeHardlyMovesTheLogicalClock) {
  Start({"A", "B"}, "logical");
  Put("A", "x", "v", "replicas: 2");
  EXPECT_LT(JumpOfACrash(), 1000u);
  EXPECT_LT(JumpOfACrash(), 1000u);
}

TEST_F(Clocks, CrashAfterABusyPeriodHardlyMovesTheLogicalClock) {
  Start({"A", "B"}, "logical");
  std::vector<std::thread> writers;
  for (int i = 0; i < 8; ++i) writers.emplace_back([&] { MakeBusy("A", 500); });
  for (std::thread& writer : writers) writer.join();
  ASSERT_OK(cluster_->WaitConverged());
  absl::SleepFor(absl::Seconds(5));  // Nothing outside of the node shows that it considers itself quiet.
  EXPECT_LT(JumpOfACrash(), 1000u);
}

TEST_F(Clocks, IdleHybridClusterWritesNothing) {
  Start({"A", "B", "C"}, "hybrid");
  const int port = ReservePort().value();
  RestartWith("A", {"--clock", "hybrid", "--metrics-port", absl::StrCat(port)});
  for (const std::string& id : cluster_->ids()) Put(id, id, "v", "ttl {seconds: 3600} replicas: 3");
  const auto committed_bytes = [&] { return Scrape(port).value()["lamppost_kv_committed_bytes_total"]; };
  ASSERT_GT(committed_bytes(), 0);
  EXPECT_OK(WaitFor("three seconds without a commit", kPatience, [&] {
    const double before = committed_bytes();
    absl::SleepFor(absl::Seconds(3));
    return committed_bytes() == before;
  }));
}

// The client is the first to tell B of a counter that is 10^15 ahead.
TEST_F(Clocks, LogicalNodeAcceptsTheClockAndSessionOfAHybridNode) {
  Start({"A", "B"}, "logical");
  Isolate("A");
  RestartWith("A", {"--clock", "hybrid"});
  const kv::v1::PutResponse first = Put("A", "x", "first");
  Put("B", "x", "second", Field("clock", first.clock()) + Field("session", first.session()));
  Heal();
  ExpectEverywhere("x", "second");
  EXPECT_THAT(Conflicts("A"), ElementsAre());
}

TEST_F(Clocks, ChangeNodeByNodeWhileASessionContinues) {
  Start({"A", "B", "C"}, "logical");
  // Each call prefers another node than the previous one, and all calls share the session.
  client::ClientOptions options;
  options.session = std::make_shared<client::ClientSession>();
  options.timeout_ms = absl::ToInt64Milliseconds(kPatience);
  options.retry.attempts_max = 1000;
  options.retry.budget_tokens_max = client::kNoRetryBudget;
  for (const std::string& id : cluster_->ids()) options.nodes.push_back(*ParseAddress(node(id)->address()));
  std::atomic<int> rounds{0};
  std::atomic<bool> is_done{false};
  std::thread application([&] {
    for (; !is_done && !HasFailure(); ++rounds) {
      const std::string text = absl::StrCat(rounds.load());
      EXPECT_OK(client::Client(options).Put("x", client::TextValue(text)).status);
      std::rotate(options.nodes.begin(), options.nodes.begin() + 1, options.nodes.end());
      const auto got = client::Client(options).Get("x");
      EXPECT_OK(got.status);
      EXPECT_EQ(got.response.value().text(), text);
    }
  });
  for (const char* clock : {"hybrid", "logical"}) {
    for (const std::string& id : cluster_->ids()) {
      RestartWith(id, {"--clock", clock});
      EXPECT_EQ(EnumWord(Call(id, &Kv::Status).clock_kind()), clock);
      const int before = rounds;
      EXPECT_OK(
          WaitFor("calls at all nodes", kPatience, [&] { return rounds > before + 6 || HasFailure(); }));
    }
  }
  is_done = true;
  application.join();
  ASSERT_OK(cluster_->WaitConverged());
  ExpectEverywhere("x", absl::StrCat(rounds - 1));
}

}  // namespace
}  // namespace lamppost::testing
