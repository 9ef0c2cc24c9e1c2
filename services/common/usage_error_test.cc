#include "services/common/usage_error.h"

#include <gtest/gtest.h>

#include <CLI/CLI.hpp>
#include <algorithm>
#include <vector>

namespace lamppost {
namespace {

std::string ErrorOf(std::vector<std::string> words) {
  CLI::App app("", "lamp");
  app.require_subcommand(1);
  std::string node;
  app.add_option("--node", node);
  app.fallthrough();
  CLI::App* put = app.add_subcommand("put");
  std::string key;
  std::string value;
  put->add_option("KEY", key)->required();
  put->add_option("VALUE", value)->required();
  put->add_option("--replicas", value)->check(CLI::PositiveNumber)->type_name("N");
  CLI::Option* bytes = put->add_flag("--bytes");
  put->add_option("--bytes-max", value)->type_name("N")->needs(bytes);
  CLI::App* member = app.add_subcommand("member");
  member->require_subcommand(1);
  member->add_subcommand("remove")->add_option("--id", value)->type_name("ID");
  try {
    std::reverse(words.begin(), words.end());
    app.parse(words);
  } catch (const CLI::ParseError& error) {
    return DescribeUsageError(app, error, {{"put", {"set"}}, {"--version", {"version"}}, {"remove", {"rm"}}});
  }
  return "";
}

TEST(UsageErrorTest, SuggestsTheNearestCommand) {
  EXPECT_EQ(ErrorOf({"putt", "x", "1"}), "unknown command putt (did you mean put?)");
  EXPECT_EQ(ErrorOf({"frobnicate"}), "unknown command frobnicate");
  EXPECT_EQ(ErrorOf({"member", "remov"}), "unknown command remov (did you mean remove?)");
}

TEST(UsageErrorTest, SuggestsTheNearestOption) {
  EXPECT_EQ(ErrorOf({"put", "--replica=2", "x", "1"}), "unknown option --replica (did you mean --replicas?)");
  EXPECT_EQ(ErrorOf({"put", "--nod", "h:1", "x", "1"}), "unknown option --nod (did you mean --node?)");
  EXPECT_EQ(ErrorOf({"--xyzzy", "put", "x", "1"}), "unknown option --xyzzy");
}

TEST(UsageErrorTest, ExplainsAnOptionBeforeItsCommand) {
  EXPECT_EQ(ErrorOf({"--replicas", "2", "put", "x", "1"}),
            "--replicas belongs after the command: lamp put --replicas N KEY VALUE");
  EXPECT_EQ(ErrorOf({"--replicas=2", "put", "x", "1"}),
            "--replicas belongs after the command: lamp put --replicas N KEY VALUE");
  EXPECT_EQ(ErrorOf({"--bytes", "put", "x", "1"}),
            "--bytes belongs after the command: lamp put --bytes KEY VALUE");
  EXPECT_EQ(ErrorOf({"member", "--id", "C", "remove"}),
            "--id belongs after the command: lamp member remove --id ID");
  EXPECT_EQ(ErrorOf({"--id", "C"}), "--id belongs after a command, such as lamp member remove --id ID");
}

TEST(UsageErrorTest, SuggestsTheCommandForASynonym) {
  EXPECT_EQ(ErrorOf({"set", "x", "1"}), "unknown command set (did you mean put?)");
  EXPECT_EQ(ErrorOf({"SET", "x", "1"}), "unknown command SET (did you mean put?)");
  EXPECT_EQ(ErrorOf({"version"}), "unknown command version (did you mean --version?)");
  EXPECT_EQ(ErrorOf({"member", "rm"}), "unknown command rm (did you mean remove?)");
}

TEST(UsageErrorTest, ExplainsAValueThatLooksLikeAnOption) {
  EXPECT_EQ(ErrorOf({"put", "x", "-abc"}), "unknown option -abc; write arguments that begin with - after --");
  EXPECT_EQ(ErrorOf({"put", "x", "--", "-abc"}), "");
}

TEST(UsageErrorTest, NamesASurplusArgument) {
  EXPECT_EQ(ErrorOf({"put", "x", "1", "2"}), "unexpected argument 2");
  EXPECT_EQ(ErrorOf({"put", "x", "1", "--bytes", "2"}),
            "unexpected argument 2; --bytes takes no value (did you mean --bytes --bytes-max N?)");
}

TEST(UsageErrorTest, KeepsTheParsersMessageForMissingArguments) {
  EXPECT_EQ(ErrorOf({}), "A subcommand is required");
  EXPECT_EQ(ErrorOf({"put", "x"}), "VALUE is required");
}

}  // namespace
}  // namespace lamppost
