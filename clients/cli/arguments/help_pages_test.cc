#include "clients/cli/arguments/help_pages.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_split.h"
#include "absl/strings/strip.h"
#include "clients/cli/testing/arguments_fixture.h"

namespace lamppost::cli {
namespace {

class HelpPagesTest : public ArgumentsFixture {
 protected:
  std::vector<std::string> LinesOf(const std::vector<const char*>& words) const {
    return absl::StrSplit(Parse(words).output, '\n');
  }

  // Returns the commands that the help of the program lists.
  std::vector<std::string> ListedCommands() const {
    std::vector<std::string> commands;
    bool is_in_list = false;
    for (const std::string& line : LinesOf({"help"})) {
      if (!absl::StartsWith(line, " ")) {
        is_in_list = absl::StartsWith(line, "Commands");
      } else if (is_in_list && line[2] != ' ') {
        commands.push_back(line.substr(2, line.find(' ', 2) - 2));
      }
    }
    return commands;
  }

  // Expects that the page fits a terminal, and that its examples are valid. Returns their number.
  int CheckPage(const std::vector<const char*>& words) const {
    int examples = 0;
    for (const std::string& line : LinesOf(words)) {
      EXPECT_LE(line.size(), 80u) << line;
      absl::string_view example = line;
      if (!absl::ConsumePrefix(&example, "  lamppost ") || absl::StrContains(example, '|')) continue;
      const std::vector<std::string> typed = absl::StrSplit(example, ' ');
      std::vector<const char*> pointers;
      for (const std::string& word : typed) pointers.push_back(word.c_str());
      EXPECT_EQ(Parse(pointers).error, "") << line;
      ++examples;
    }
    return examples;
  }
};

TEST_F(HelpPagesTest, EachCommandHasATopicAndAValidExample) {
  EXPECT_THAT(LinesOf({"help"}), ::testing::Not(::testing::Contains("Commands:")));
  EXPECT_GT(CheckPage({"help"}), 0);
  const std::vector<std::string> commands = ListedCommands();
  EXPECT_THAT(commands, ::testing::IsSupersetOf({"put", "du", "status", "fault", "call"}));
  for (const std::string& command : commands) {
    const int examples = CheckPage({"help", command.c_str()});
    EXPECT_TRUE(examples > 0 || command == "help" || command == "completion") << command;
  }
}

}  // namespace
}  // namespace lamppost::cli
