// The commands du, del --prefix and dump --prefix against a real node.
#include <nlohmann/json.hpp>
#include <string>
#include <vector>

#include "clients/cli/testing/run_words.h"
#include "gmock/gmock.h"
#include "gtest/gtest.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/lamppost_command.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

using nlohmann::json;
using ::testing::HasSubstr;

class CliPrefix : public ::testing::Test {
 protected:
  void SetUp() override {
    ASSERT_OK(cluster_.StartAll());
    ASSERT_OK(cluster_.client("A")->Fill("tmp/", 1200, "v"));  // More than one batch.
    const TextPairs neighbours = {{"tmp", "1"}, {"tmp0", "2"}, {"user:7", std::string(500'000, 'v')}};
    ASSERT_OK(cluster_.client("A")->Write(Batch(neighbours)).status());
  }

  cli::CommandResult Run(std::vector<std::string> words, const std::string& input = "",
                         cli::InputKind in_kind = cli::InputKind::kOther) {
    words.insert(words.begin(), {"--node", cluster_.Addresses(), "--attempt-timeout", "20s"});
    return cli::RunWords(words, input, in_kind);
  }
  uint64_t Keys() { return cluster_.client("A")->Status().value().keys(); }

  Cluster cluster_{OneNode()};
};

TEST_F(CliPrefix, DeletesOnlyAfterAConfirmation) {
  const std::vector<std::string> del = {"del", "--prefix", "tmp/"};
  const cli::CommandResult in_a_script = Run(del, "y\n");
  EXPECT_EQ(in_a_script.exit_code, 2);
  EXPECT_THAT(in_a_script.err, HasSubstr("1200 keys with the prefix 'tmp/' with --yes"));
  for (const char* typed : {"n\n", "\n", ""})
    EXPECT_EQ(Run(del, typed, cli::InputKind::kTerminal).exit_code, 2) << typed;
  EXPECT_THAT(Run({"del", "tmp/*"}).err, HasSubstr("lamppost del --prefix tmp/\n"));
  const cli::CommandResult rejected = Run({"del", "--prefix", "tmp/", "--yes", "--replicas", "2"});
  EXPECT_EQ(rejected.exit_code, 3);
  EXPECT_THAT(rejected.err, HasSubstr("deleted 0 keys"));
  EXPECT_EQ(Keys(), 1203u);

  const cli::CommandResult confirmed = Run(del, "y\n", cli::InputKind::kTerminal);
  EXPECT_EQ(confirmed.err, "Delete 1200 keys with the prefix 'tmp/' on all nodes? [y/N] ");
  EXPECT_EQ(confirmed.out, "deleted 1200 keys with the prefix 'tmp/'\n");
  EXPECT_EQ(Run({"scan", "--keys-only", "-o", "raw"}).out, "tmp\ntmp0\nuser:7\n");
  EXPECT_EQ(json::parse(Run({"del", "--prefix", "user:", "--yes", "-o", "json"}).out).at("keys_deleted"), 1);
  EXPECT_EQ(Keys(), 2u);
}

TEST_F(CliPrefix, MeasuresAndDumpsKeysByPrefix) {
  const json all = json::parse(Run({"du", "--limit", "2", "-o", "json"}).out);
  EXPECT_EQ(all.at("keys"), 1203);
  ASSERT_EQ(all.at("largest").size(), 2u);
  EXPECT_EQ(all["largest"][0].at("prefix"), "user:");
  EXPECT_GT(all["largest"][0].at("stored_bytes"), 500'000);
  EXPECT_EQ(all["largest"][1].at("keys"), 1200);
  ASSERT_OK(cluster_.client("A")->Fill("log/", 10'001, "v"));  // More than one page.
  const json below = json::parse(Run({"du", "log/", "-o", "json"}).out);
  EXPECT_EQ(below.at("keys"), 10'001);
  EXPECT_EQ(below.at("largest").size(), 20u);
  EXPECT_EQ(RunLamppost({"--node", cluster_.Addresses(), "dump", "-", "--prefix", "tmp0"}).out,
            "{\"key\":\"tmp0\",\"value\":\"2\"}\n");
}

}  // namespace
}  // namespace lamppost::testing
