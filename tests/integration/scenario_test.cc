// `lamppost scenario` against real nodes. The cluster behaves as the scenarios predict, their diagrams are
// drawn, and they leave nothing behind.
#include <signal.h>

#include <algorithm>
#include <filesystem>
#include <fstream>
#include <memory>
#include <sstream>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/time/time.h"
#include "clients/cli/context/context.h"
#include "clients/cli/visual/scenario_command.h"
#include "clients/diagram/export.h"
#include "clients/diagram/history.h"
#include "gmock/gmock.h"
#include "gtest/gtest.h"
#include "services/common/address.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/lamppost_command.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

using diagram::Arrow;
using diagram::Event;
using diagram::History;
using ::testing::AllOf;
using ::testing::Ge;
using ::testing::Gt;
using ::testing::HasSubstr;
using ::testing::IsEmpty;
using ::testing::Not;
using ::testing::StartsWith;

int CountOf(const std::string& what, const std::string& text) {
  int count = 0;
  for (size_t at = text.find(what); at != std::string::npos; at = text.find(what, at + what.size())) ++count;
  return count;
}

// Returns the recorded history of a scenario. Expects it to be consistent and to satisfy Lamport's clock
// condition.
History RecordedHistory(const std::string& directory, const std::string& name) {
  const auto events = diagram::ParseJsonl(ReadFile(absl::StrCat(directory, "/scenario-", name, ".jsonl")));
  EXPECT_OK(events.status());
  if (!events.ok()) return {};
  const absl::StatusOr<History> history = diagram::Build(*events);
  EXPECT_OK(history.status());
  if (!history.ok()) return {};
  EXPECT_THAT(history->violations, IsEmpty()) << name;
  return *history;
}

bool IsAboutScenario(const std::vector<std::string>& keys) {
  return std::any_of(keys.begin(), keys.end(),
                     [](const std::string& key) { return key.rfind("scenario/", 0) == 0; });
}

// Counts the messages with this status that carried writes of the scenario.
size_t CountMessages(const History& history, Arrow::Status status) {
  return static_cast<size_t>(
      std::count_if(history.arrows.begin(), history.arrows.end(), [&](const Arrow& arrow) {
        return arrow.status == status && arrow.from != Arrow::kNowhere &&
               IsAboutScenario(history.points[arrow.from].event.keys);
      }));
}

size_t ConflictsIn(const History& history) {
  size_t conflicts = 0;
  for (const diagram::Point& point : history.points) {
    for (const Event& mark : point.marks) {
      if (mark.kind == Event::Kind::kConflict && IsAboutScenario(mark.keys)) ++conflicts;
    }
  }
  return conflicts;
}

class ScenarioTest : public ::testing::Test {
 protected:
  ScenarioTest() { options_.flags = {kEnableFaults}; }

  void Start() {
    cluster_ = std::make_unique<Cluster>(options_);
    ASSERT_OK(cluster_->StartAll());
  }

  // The address of one node is enough, because it knows the others.
  std::vector<std::string> Words(const std::vector<std::string>& more) {
    std::vector<std::string> words = {"--node", cluster_->node(cluster_->ids()[0])->address()};
    words.insert(words.end(), more.begin(), more.end());
    return words;
  }
  Finished Scenario(std::vector<std::string> words) {
    words.insert(words.begin(), "scenario");
    return RunLamppost(Words(words));
  }
  void ExpectNoFaults() {
    const Finished list = RunLamppost(Words({"fault", "list"}));
    EXPECT_EQ(list.exit_code, 0) << list.err;
    EXPECT_EQ(list.out, "no faults\n");
  }
  void ExpectNoKeys() {
    ASSERT_OK(cluster_->WaitConverged());
    for (const std::string& id : cluster_->ids()) {
      EXPECT_THAT(cluster_->client(id)->Everything().value(), IsEmpty()) << id;
    }
  }
  void ExpectRefused(const Finished& refused, const std::string& reason) {
    EXPECT_EQ(refused.exit_code, 3) << refused.err;
    EXPECT_THAT(refused.err, HasSubstr(absl::StrCat("FAILED_PRECONDITION/", reason)));
    EXPECT_EQ(refused.out, "") << "the scenario must not start";
  }

  ClusterOptions options_;  // For Start.
  std::unique_ptr<Cluster> cluster_;
};

TEST_F(ScenarioTest, AllScenariosSucceedAndAreDrawn) {
  Start();
  const std::string directory = NewTestPath("drawings") + "/deep";
  const Finished all = Scenario({"all", "--draw", directory});
  ASSERT_EQ(all.exit_code, 0) << all.out << all.err;
  EXPECT_EQ(all.err, "");
  EXPECT_THAT(all.out, StartsWith("A. "));
  EXPECT_THAT(all.out, AllOf(HasSubstr("\nB. "), HasSubstr("\nC. ")));
  EXPECT_THAT(CountOf("  ✓ ", all.out), Ge(15));
  EXPECT_EQ(CountOf("  ✓ drew ", all.out), 3);
  EXPECT_EQ(CountOf("  ✓ all nodes have converged: content hash ", all.out), 3);
  std::vector<std::string> expected;
  for (const std::string name : {"A", "B", "C"}) {
    for (const std::string end : {"html", "jsonl", "shiviz", "svg"}) {
      expected.push_back(absl::StrCat("scenario-", name, ".", end));
    }
  }
  std::vector<std::string> files;
  for (const auto& file : std::filesystem::directory_iterator(directory)) {
    files.push_back(file.path().filename().string());
    EXPECT_GT(file.file_size(), 0u) << files.back();
  }
  EXPECT_THAT(files, ::testing::UnorderedElementsAreArray(expected)) << "there must be no partial files";
  EXPECT_THAT(ReadFile(directory + "/scenario-B.svg"), HasSubstr("Concurrent writes"));

  const History delayed = RecordedHistory(directory, "A");
  EXPECT_THAT(delayed.lanes, ::testing::SizeIs(3));
  const auto is_delayed = [&](const Arrow& arrow) {
    return arrow.is_delayed && arrow.status == Arrow::Status::kArrived && arrow.message.from == "A" &&
           arrow.message.to == "C" && IsAboutScenario(delayed.points[arrow.from].event.keys);
  };
  EXPECT_TRUE(std::any_of(delayed.arrows.begin(), delayed.arrows.end(), is_delayed));
  const History concurrent = RecordedHistory(directory, "B");
  EXPECT_THAT(CountMessages(concurrent, Arrow::Status::kLost), Gt(0u));
  EXPECT_THAT(ConflictsIn(concurrent), Gt(0u));
  EXPECT_EQ(ConflictsIn(delayed), 0u);
  const History outage = RecordedHistory(directory, "C");
  EXPECT_THAT(CountMessages(outage, Arrow::Status::kLost), Gt(0u));
  EXPECT_EQ(ConflictsIn(outage), 0u);

  ExpectNoFaults();
  ExpectNoKeys();
}

TEST_F(ScenarioTest, RepeatedScenariosLeaveOtherKeysUnchanged) {
  Start();
  ASSERT_OK(cluster_->client("C")->Put("mine", "1").status());
  for (int round = 0; round < 2; ++round) {
    const Finished one = Scenario({"B"});
    EXPECT_EQ(one.exit_code, 0) << one.out << one.err;
    EXPECT_THAT(one.out, AllOf(StartsWith("B. "), Not(HasSubstr("drew"))));
  }
  ASSERT_OK(cluster_->WaitConverged());
  EXPECT_THAT(cluster_->client("B")->Everything().value(), ::testing::SizeIs(1));
  const Finished conflicts = RunLamppost(Words({"conflicts", "--open", "-o", "raw"}));
  EXPECT_EQ(conflicts.exit_code, 0) << conflicts.err;
  EXPECT_EQ(conflicts.out, "") << "the scenario must resolve the conflicts that it causes";
}

// An interrupted scenario removes its faults and keys.
TEST_F(ScenarioTest, InterruptRemovesFaultsAndKeys) {
  Start();
  RunningLamppost scenario(Words({"scenario", "A"}));
  ASSERT_OK(scenario.WaitOutput("delay from A to C"));
  EXPECT_EQ(scenario.SignalAndWait(SIGINT), 3);
  EXPECT_THAT(scenario.err(), HasSubstr("CANCELLED/INTERRUPTED"));
  ExpectNoFaults();
  ExpectNoKeys();
}

// The clean-up deletes the keys at A, which may not have received a deletion at B yet.
TEST_F(ScenarioTest, CleanUpCausesNoConflictWithADeletion) {
  options_.links = Links::kProxied;
  Start();
  cli::Arguments arguments;
  for (const std::string& id : cluster_->ids()) {
    arguments.nodes.push_back(ParseAddress(cluster_->node(id)->address()).value());
  }
  std::ostringstream output;
  cli::Context context(arguments, {nullptr, &output, &output});
  const absl::StatusOr<cli::Directory> directory = cli::Directory::Fetch(&context);
  ASSERT_OK(directory.status());
  const auto runner = cli::ScenarioRunner::Open(&context, *directory);
  ASSERT_OK(runner.status());
  cluster_->SetBoth("A", "B", LinkProxy::Mode::kCut);
  cluster_->SetBoth("C", "B", LinkProxy::Mode::kCut);
  ASSERT_OK((*runner)->Put((*runner)->b(), "scenario/x", "1").status());
  ASSERT_OK((*runner)->Delete((*runner)->b(), "scenario/x"));
  ASSERT_OK((*runner)->CleanUp());
  cluster_->SetBoth("A", "B", LinkProxy::Mode::kOpen);
  cluster_->SetBoth("C", "B", LinkProxy::Mode::kOpen);
  ASSERT_OK(cluster_->WaitConverged());
  const Finished conflicts = RunLamppost(Words({"conflicts", "-o", "raw"}));
  EXPECT_EQ(conflicts.exit_code, 0) << conflicts.err;
  EXPECT_EQ(conflicts.out, "");
}

TEST_F(ScenarioTest, FailsIfFaultsAreDisabled) {
  options_.flags.clear();
  Start();
  const Finished refused = Scenario({"all"});
  ExpectRefused(refused, "FAULTS_DISABLED");
  EXPECT_THAT(refused.err, HasSubstr("start the nodes with --enable-faults"));
}

TEST_F(ScenarioTest, FailsWithFewerThanThreeNodes) {
  options_.ids = {"A", "B"};
  Start();
  ExpectRefused(Scenario({"B"}), "TOO_FEW_MEMBERS");
}

TEST_F(ScenarioTest, FailoverRefusesACluster) {
  options_.ids = {"A", "B"};
  Start();
  ExpectRefused(Scenario({"failover"}), "SHAPE_MISMATCH");
}

TEST_F(ScenarioTest, FailoverRefusesAPairWithoutAWitness) {
  options_.ids = {"A", "B"};
  options_.flags.push_back("--pair");
  Start();
  const Finished refused = Scenario({"failover"});
  ExpectRefused(refused, "SHAPE_MISMATCH");
  EXPECT_THAT(refused.err, HasSubstr("A runs without --witness"));
}

TEST_F(ScenarioTest, FailsIfOtherFaultsAreActive) {
  Start();
  ASSERT_EQ(RunLamppost(Words({"fault", "delay", "B", "C", "10s", "--one-way"})).exit_code, 0);
  ExpectRefused(Scenario({"A"}), "FAULTS_PRESENT");
  EXPECT_EQ(RunLamppost(Words({"fault", "list", "-o", "raw"})).out, "B\tC\tdelay 10s\n");
  ASSERT_EQ(RunLamppost(Words({"fault", "clear"})).exit_code, 0);
}

TEST_F(ScenarioTest, DoesNotStartIfTheDrawingCannotBeWritten) {
  Start();
  const std::string file = NewTestPath("no-directory");
  std::ofstream(file) << "a file";
  const Finished refused = Scenario({"A", "--draw", file});
  EXPECT_EQ(refused.exit_code, 2) << refused.err;
  EXPECT_EQ(refused.out, "");
  EXPECT_THAT(refused.err, HasSubstr("no-directory"));
  ExpectNoFaults();
}

// B stays cut off even after the scenario has removed its own cuts, so the cluster cannot converge. The
// scenario must report this.
TEST_F(ScenarioTest, FailsIfTheClusterDoesNotConverge) {
  options_.links = Links::kProxied;
  Start();
  cluster_->SetBoth("A", "B", LinkProxy::Mode::kCut);
  cluster_->SetBoth("C", "B", LinkProxy::Mode::kCut);
  // Names all three nodes. Otherwise the command would use the addresses that the nodes have for each other,
  // which lead through the cut proxies.
  const Finished failed = RunLamppostAt(cluster_->Addresses(), {"scenario", "B"});
  EXPECT_EQ(failed.exit_code, 3) << failed.out;
  EXPECT_THAT(failed.err, HasSubstr("FAILED_PRECONDITION/NOT_AS_PROMISED"));
  EXPECT_THAT(failed.out, HasSubstr("→ heal the partition"));
  cluster_->SetBoth("A", "B", LinkProxy::Mode::kOpen);
  cluster_->SetBoth("C", "B", LinkProxy::Mode::kOpen);
  ExpectNoFaults();
  ASSERT_OK(cluster_->WaitConverged());
}

}  // namespace
}  // namespace lamppost::testing
