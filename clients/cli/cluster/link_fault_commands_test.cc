#include "clients/cli/cluster/link_fault_commands.h"

#include <gtest/gtest.h>

#include "clients/cli/io/json_output.h"
#include "services/common/duration_proto.h"
#include "services/common/error.h"

namespace lamppost::cli {
namespace {

using kv::v1::LinkFault;
using ListAnswer = NodeAnswer<kv::v1::ListLinkFaultsResponse>;
using ClearAnswer = NodeAnswer<kv::v1::ClearLinkFaultsResponse>;

LinkFault Delay(const std::string& to) {
  LinkFault fault;
  fault.set_to(to);
  *fault.mutable_delay() = DurationOfMs(5000);
  return fault;
}

LinkFault CombinedFault() {
  LinkFault fault = Delay("C");
  *fault.mutable_jitter() = DurationOfMs(1500);
  fault.set_drop(0.07);
  fault.set_duplicate(0.2);
  fault.set_reorder(1);
  fault.set_cut(true);
  *fault.mutable_duration() = DurationOfMs(29'400);
  fault.set_dropped(3);
  fault.set_delayed(12);
  fault.set_duplicated(4);
  return fault;
}

LinkFault Pause() {
  LinkFault fault;
  fault.set_pause(true);
  fault.set_dropped(9);
  return fault;
}

absl::Status Disabled() {
  return MakeError(absl::StatusCode::kFailedPrecondition, "FAULTS_DISABLED", "not enabled");
}

std::vector<ListAnswer> ExampleAnswers() {
  std::vector<ListAnswer> answers(3);
  answers[0] = {"A", "h:1", {}};
  *answers[0].result.response.add_faults() = Pause();
  *answers[0].result.response.add_faults() = CombinedFault();
  answers[1] = {"B", "h:2", {}};
  answers[1].result.status = Disabled();
  answers[2] = {"C", "h:3", {}};
  *answers[2].result.response.add_faults() = Delay("A");
  return answers;
}

TEST(LinkFaultFormatTest, DescribesEffects) {
  EXPECT_EQ(LinkFaultText(Delay("C")), "delay 5s");
  EXPECT_EQ(LinkFaultText(CombinedFault()), "delay 5s to 6.5s, drop 7%, duplicate 20%, reorder 100%, cut");
  EXPECT_EQ(LinkFaultText(Pause()), "pause");
  LinkFault fault;
  *fault.mutable_jitter() = DurationOfMs(90'000);
  EXPECT_EQ(LinkFaultText(fault), "delay 0 to 1m30s") << "another client may set a jitter without a delay";
}

TEST(LinkFaultFormatTest, ListsFaultsAsATable) {
  EXPECT_EQ(FormatLinkFaults(ExampleAnswers(), OutputFormat::kTable, Colour::kOff),
            "FROM  TO   FAULT                                                        LEFT           DROPPED  "
            "DELAYED  DUPLICATED\n"
            "A     all  pause                                                        until cleared  9        "
            "0        0\n"
            "A     C    delay 5s to 6.5s, drop 7%, duplicate 20%, reorder 100%, cut  29s            3        "
            "12       4\n"
            "C     A    delay 5s                                                     until cleared  0        "
            "0        0\n");
}

TEST(LinkFaultFormatTest, ReportsNodesWithoutFaults) {
  std::vector<ListAnswer> answers = {{"A", "h:1", {}}, {"B", "h:2", {}}};
  EXPECT_EQ(FormatLinkFaults(answers, OutputFormat::kTable, Colour::kOff), "no faults\n");
  EXPECT_EQ(FormatLinkFaults(answers, OutputFormat::kRaw, Colour::kOff), "");
  EXPECT_EQ(FormatLinkFaults(answers, OutputFormat::kJson, Colour::kOff),
            R"({"nodes":[{"node_id":"A","address":"h:1","faults":[]},)"
            R"({"node_id":"B","address":"h:2","faults":[]}]})"
            "\n");
  answers.push_back({"C", "h:3", {}});
  answers.back().result.status = Disabled();
  EXPECT_EQ(FormatLinkFaults(answers, OutputFormat::kTable, Colour::kOff), "no faults on A, B\n")
      << "C has not answered";
  for (ListAnswer& answer : answers) answer.result.status = Disabled();
  EXPECT_EQ(FormatLinkFaults(answers, OutputFormat::kTable, Colour::kOff), "") << "no node has answered";
}

TEST(LinkFaultFormatTest, ListsFaultsAsRawText) {
  EXPECT_EQ(FormatLinkFaults(ExampleAnswers(), OutputFormat::kRaw, Colour::kOff),
            "A\t\tpause\n"
            "A\tC\tdelay 5s to 6.5s, drop 7%, duplicate 20%, reorder 100%, cut\n"
            "C\tA\tdelay 5s\n");
}

TEST(LinkFaultFormatTest, ListsFaultsAsJson) {
  Json nodes = Json::parse(FormatLinkFaults(ExampleAnswers(), OutputFormat::kJson, Colour::kOff))["nodes"];
  EXPECT_EQ(nodes[0]["faults"][1]["duration"], "29.400s");
  EXPECT_EQ(nodes[0]["faults"][1]["drop"], 0.07);
  EXPECT_EQ(nodes[1]["error"]["reason"], "FAULTS_DISABLED");
  EXPECT_EQ(nodes[2]["node_id"], "C");
  EXPECT_EQ(nodes[2]["faults"][0]["to"], "A");
}

TEST(LinkFaultFormatTest, FormatsNewFaults) {
  LinkFault limited = Delay("C");
  *limited.mutable_duration() = DurationOfMs(30'000);
  const std::vector<PlacedFault> faults = {{"A", "h:1", limited}, {"C", "h:3", Delay("A")}};
  EXPECT_EQ(FormatPlacedFaults(faults, OutputFormat::kTable),
            "OK A to C: delay 5s, for 30s\nOK C to A: delay 5s, until cleared\n");
  EXPECT_EQ(FormatPlacedFaults({{"A", "h:1", Pause()}}, OutputFormat::kTable),
            "OK A: pause, until cleared\n");
  EXPECT_EQ(FormatPlacedFaults(faults, OutputFormat::kRaw), "A\tC\tdelay 5s\nC\tA\tdelay 5s\n");
  EXPECT_EQ(FormatPlacedFaults({{"A", "h:1", limited}}, OutputFormat::kJson),
            R"({"nodes":[{"node_id":"A","address":"h:1","cut":false,"delay":"5s","delayed":0,)"
            R"("drop":0,"dropped":0,"duplicate":0,"duplicated":0,"duration":"30s",)"
            R"("pause":false,"reorder":0,"to":"C"}]})"
            "\n");
}

TEST(LinkFaultFormatTest, NamesTheNodesThatStillRelay) {
  LinkFaultArguments requested;
  requested.effect = LinkEffect::kDelay;
  requested.from = "A";
  requested.to = "C";
  std::vector<ListAnswer> nodes = {{"A", "", {}}, {"B", "", {}}, {"C", "", {}}, {"D", "", {}}};
  const auto add = [&nodes](int node, const LinkFault& fault) {
    *nodes[node].result.response.add_faults() = fault;
  };
  add(0, Delay("C"));
  EXPECT_EQ(RelayNote(requested, nodes),
            "Note: C still receives the writes of A after a second or two, relayed by B and D.\n"
            "To delay all paths to C, repeat the command with each of B and D instead of A.\n");
  add(1, Delay("C"));
  add(0, Delay("D"));
  EXPECT_NE(RelayNote(requested, nodes).find("with D instead of A"), std::string::npos) << "via B and then D";
  add(1, Pause());
  EXPECT_EQ(RelayNote(requested, nodes), "");
}

TEST(LinkFaultFormatTest, FormatsClearedFaults) {
  std::vector<ClearAnswer> answers = {{"A", "h:1", {}}, {"B", "h:2", {}}};
  answers[0].result.response.set_cleared(2);
  answers[1].result.status = absl::UnavailableError("gone");
  EXPECT_EQ(FormatClearedFaults(answers, OutputFormat::kTable), "OK 2 cleared on A\n");
  EXPECT_EQ(FormatClearedFaults(answers, OutputFormat::kRaw), "A\t2\n");
  EXPECT_EQ(FormatClearedFaults(answers, OutputFormat::kJson),
            R"({"nodes":[{"node_id":"A","address":"h:1","cleared":2},)"
            R"({"node_id":"B","address":"h:2","error":{"code":"UNAVAILABLE","reason":"","message":"gone"}}]})"
            "\n");
}

TEST(LinkFaultFormatTest, EscapesTerminalControlCharacters) {
  std::vector<ListAnswer> answers = {{"A\x1b", "h:1", {}}};
  *answers[0].result.response.add_faults() = Delay("\n");
  for (const OutputFormat format : {OutputFormat::kTable, OutputFormat::kRaw}) {
    const std::string text = FormatLinkFaults(answers, format, Colour::kOff);
    EXPECT_EQ(text.find('\x1b'), std::string::npos);
    EXPECT_NE(text.find("\\n"), std::string::npos);
  }
}

}  // namespace
}  // namespace lamppost::cli
