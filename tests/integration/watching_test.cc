// A student watches the clocks with `trace`, `status` and the log. The counters follow Lamport's rules
// without gaps, and watching changes nothing.
#include <signal.h>

#include <map>
#include <regex>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "gmock/gmock.h"
#include "google/protobuf/descriptor.pb.h"
#include "gtest/gtest.h"
#include "lamppost/kv/v1/admin_service.pb.h"
#include "tests/integration/rpc/testing/rpc_server.h"
#include "tests/integration/testing/any_call.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/lamppost_command.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

using ::testing::ContainsRegex;
using ::testing::HasSubstr;
using ::testing::Not;

using Clocks = std::map<std::string, uint64_t>;

// Calls each method of the file that has no side effects, with an empty request.
void CallAllReads(const std::string& address, const google::protobuf::FileDescriptor* file) {
  const auto channel = grpc::CreateChannel(address, grpc::InsecureChannelCredentials());
  const google::protobuf::ServiceDescriptor* const service = file->service(0);
  for (int i = 0; i < service->method_count(); ++i) {
    const google::protobuf::MethodDescriptor* const method = service->method(i);
    if (method->options().idempotency_level() == google::protobuf::MethodOptions::NO_SIDE_EFFECTS)
      CallAny(channel, MethodsOf(service)[i],
              method->server_streaming() ? absl::Milliseconds(300) : kPatience);
  }
}

TEST(Watching, ANodeCountsWithoutGapsAcrossReadsAndAnOrderlyRestart) {
  Node node({.id = "A", .flags = {kEnableFaults}});
  ASSERT_OK(node.Start());
  const auto first = node.client()->Put("x", "10");
  ASSERT_OK(first.status());
  EXPECT_EQ(first->version().counter(), 2u);
  EXPECT_EQ(first->clock().counter(), 3u);
  CallAllReads(node.address(), kv::v1::GetRequest::descriptor()->file());
  CallAllReads(node.address(), kv::v1::SnapshotRequest::descriptor()->file());
  EXPECT_EQ(node.Stop().value(), 0);
  ASSERT_OK(node.Start());
  EXPECT_EQ(node.client()->Put("x", "11")->version().counter(), 5u);
  kv::v1::GetRequest with_clock;
  with_clock.set_key("x");
  with_clock.mutable_clock()->set_counter(100);
  EXPECT_EQ(node.client()->Get(with_clock)->clock().counter(), 102u);
}

TEST(Watching, AFunctionServerLogsItsAttemptsAndCountsWithoutGaps) {
  RpcServer server({kEnableFaults, "--log-level", "debug"});
  ASSERT_OK(server.Start());
  EXPECT_EQ(server.client()->Call("first", "add", R"({"a":1,"b":2})")->clock().counter(), 4u);
  CallAllReads(server.address(), rpc::v1::CallRequest::descriptor()->file());
  EXPECT_EQ(server.Stop().value(), 0);
  ASSERT_OK(server.Start());
  EXPECT_EQ(server.client()->Call("second", "add", R"({"a":1,"b":2})")->clock().counter(), 8u);
  ASSERT_OK(server.client()->AddFault(rpc::v1::FAULT_KIND_LOSE_REPLY, 1, 0, 1));
  EXPECT_FALSE(server.client()->Call("third", "add", R"({"a":1,"b":2})").ok());
  ASSERT_OK(server.client()->Call("third", "add", R"({"a":1,"b":2})").status());
  EXPECT_THAT(server.Log(),
              ContainsRegex("response node=[^ ]+ clock=10 type=AddFaultResponse\n"
                            ".*attempt node=[^ ]+ clock=11 request_id=third sent_clock=0 method=add\n"
                            ".*drops the response\" node=[^ ]+ clock=13 request_id=third\n"
                            ".*attempt node=[^ ]+ clock=14 request_id=third .*\n"
                            ".*response node=[^ ]+ clock=.* request_id=third outcome=result replayed=true "
                            "started_clock=12 finished_clock=13\n"));
}

class WatchingTest : public ::testing::Test {
 protected:
  void Start(std::vector<std::string> flags) {
    ClusterOptions options;
    options.flags = std::move(flags);
    options.flags.push_back(kEnableFaults);
    cluster_.emplace(options);
    ASSERT_OK(cluster_->StartAll());
  }
  void Run(const std::string& id, const std::string& command) {
    const Finished finished = RunLamppostAt(cluster_->node(id)->address(), absl::StrSplit(command, ' '));
    ASSERT_EQ(finished.exit_code, 0) << command << ": " << finished.err;
  }
  Clocks ReadClocks() {
    Clocks clocks;
    for (const std::string& id : cluster_->ids())
      clocks[id] = cluster_->client(id)->Status()->clock().counter();
    return clocks;
  }
  // Waits until the nodes have done all that the last write requires, and returns their clocks.
  Clocks Settle() {
    const uint64_t last = cluster_->client("A")->Put("last", "1")->version().counter();
    Clocks clocks;
    EXPECT_OK(WaitFor("equal clocks", kPatience, [&] {
      for (const std::string& id : cluster_->ids()) {
        if (cluster_->client(id)->Status()->stable() < last) return false;
      }
      clocks = ReadClocks();
      return clocks["A"] == clocks["B"] && clocks["B"] == clocks["C"];
    }));
    return clocks;
  }
  // A and B write x without knowing of each other.
  void WriteConcurrently() {
    Run("A", "fault pause A");
    Run("A", "put x secret");
    Run("B", "put x 11");
    Run("A", "fault clear");
    ASSERT_OK(WaitFor("the conflict to reach C", kPatience,
                      [&] { return cluster_->client("C")->Status()->ledger_entries() == 1; }));
    ASSERT_OK(cluster_->WaitConverged());
  }

  std::optional<Cluster> cluster_;
};

TEST_F(WatchingTest, TheClocksOfAnIdleClusterStandStill) {
  Start({});
  const Clocks before = Settle();
  const Finished trace = RunLamppostAt(cluster_->Addresses(), {"trace", "--for", "1500ms"});
  EXPECT_EQ(trace.exit_code, 0) << trace.err;
  EXPECT_THAT(trace.out, ::testing::MatchesRegex("TIME[^\n]*\n"));
  for (const char* command : {"status", "member list", "fault list"}) Run("A", command);
  EXPECT_EQ(ReadClocks(), before);
}

// The command sends the highest counter that it has seen to the next node.
TEST_F(WatchingTest, APausedNodeLearnsNoCounters) {
  Start({});
  Settle();
  Run("C", "fault pause C");
  const uint64_t before = ReadClocks()["C"];
  kv::v1::PutRequest put;
  put.set_key("x");
  put.mutable_value()->set_text("1");
  put.mutable_clock()->set_counter(before + 1000);
  put.set_replicas(2);
  ASSERT_OK(cluster_->client("A")->Put(put).status());
  RunLamppostAt(cluster_->Addresses(), {"status"});
  RunLamppostAt(cluster_->Addresses(), {"trace", "--for", "500ms"});
  EXPECT_EQ(ReadClocks()["C"], before);
}

TEST_F(WatchingTest, TraceExplainsEveryCounter) {
  Start({});
  Clocks clocks = Settle();
  RunningLamppost trace({"--node", cluster_->node("A")->address(), "trace"});
  ASSERT_OK(trace.WaitOutput("tracing 3 of 3 nodes"));
  Run("A", "put y 10 --replicas 3");
  WriteConcurrently();
  const Clocks last = Settle();
  for (const auto& [id, counter] : last) {
    const std::regex line(absl::StrCat("  ", id, " +", counter, "  "));
    ASSERT_OK(WaitFor("the last line", kPatience, [&] { return std::regex_search(trace.out(), line); }))
        << trace.out();
  }
  EXPECT_EQ(trace.SignalAndWait(SIGINT), 0);
  for (const char* text :
       {"receives PutRequest from a client", "writes y = 10", "sends push y to C", "receives push y from A",
        "sends PutResponse to a client", "push x to B: lost", "conflict on x: "}) {
    EXPECT_THAT(trace.out(), HasSubstr(text));
  }

  // Each rule continues from the counter of the node's previous line, and gives the counter of its own.
  const std::regex line(R"(  ([ABC]) +(\d+)  (?:max\((\d+), (\d+)\)|(\d+))( \+ 1)? )");
  const std::string out = trace.out();
  std::map<std::pair<uint64_t, std::string>, std::smatch> by_counter;
  for (std::sregex_iterator it(out.begin(), out.end(), line), end; it != end; ++it)
    EXPECT_TRUE(by_counter.emplace(std::pair(std::stoull((*it)[2]), (*it)[1].str()), *it).second)
        << it->str();
  for (const auto& [key, match] : by_counter) {
    const auto& [counter, id] = key;
    const bool has_max = match[3].matched;
    const uint64_t own = std::stoull(has_max ? match[3] : match[5]);
    EXPECT_EQ(own, clocks[id]) << match.str() << "\n" << out;
    EXPECT_EQ(std::max<uint64_t>(own, has_max ? std::stoull(match[4]) : 0) + match[6].matched, counter)
        << match.str();
    clocks[id] = counter;
  }
  EXPECT_EQ(clocks, last);
}

TEST_F(WatchingTest, TheDebugLogHasEachEventWithItsClockButNoValues) {
  Start({"--log-level", "debug"});
  Run("A", "put y hunter2 --replicas 3");
  WriteConcurrently();
  const std::string at_a = cluster_->node("A")->Log();
  const std::string at_b = cluster_->node("B")->Log();
  EXPECT_THAT(
      at_a, ContainsRegex("level=debug message=request node=A clock=[0-9]+ sent_clock=1 type=PutRequest\n"));
  EXPECT_THAT(at_a, ContainsRegex("level=debug message=write node=A clock=[0-9]+ keys=y "));
  EXPECT_THAT(at_a, ContainsRegex("message=send node=A clock=[0-9]+ peer=B type=push keys=y "));
  EXPECT_THAT(
      at_b, ContainsRegex("message=receive node=B clock=[0-9]+ peer=A sent_clock=[0-9]+ type=push keys=y "));
  EXPECT_THAT(at_a + at_b + cluster_->node("C")->Log(),
              ContainsRegex("message=conflict node=[ABC] clock=[0-9]+ keys=x .* lost to "));
  EXPECT_THAT(at_a + at_b, Not(HasSubstr("hunter2")));
}

}  // namespace
}  // namespace lamppost::testing
