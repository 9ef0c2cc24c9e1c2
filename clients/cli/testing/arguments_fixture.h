// For tests: parses command lines.
#ifndef LAMPPOST_CLIENTS_CLI_TESTING_ARGUMENTS_FIXTURE_H_
#define LAMPPOST_CLIENTS_CLI_TESTING_ARGUMENTS_FIXTURE_H_

#include <gtest/gtest.h>

#include <cstdlib>
#include <sstream>
#include <string>
#include <utility>
#include <vector>

#include "clients/cli/arguments/arguments.h"
#include "clients/cli/context/context.h"

namespace lamppost::cli {

class ArgumentsFixture : public ::testing::Test {
 protected:
  // `command` precedes the words of every command line, unless it is empty.
  explicit ArgumentsFixture(std::string command = "") : command_(std::move(command)) { ClearEnvironment(); }
  ~ArgumentsFixture() override { ClearEnvironment(); }

  ParsedArguments Parse(const std::vector<const char*>& words) const {
    std::vector<const char*> argv = {"lamppost"};
    if (!command_.empty()) argv.push_back(command_.c_str());
    argv.insert(argv.end(), words.begin(), words.end());
    return ParseArguments(static_cast<int>(argv.size()), argv.data());
  }
  // Returns the output on one line, so that a test does not depend on its line breaks.
  std::string Unwrapped(const std::vector<const char*>& words) const {
    std::istringstream output(Parse(words).output);
    std::string line;
    for (std::string word; output >> word;) line += word + " ";
    return line;
  }
  // Expects valid usage.
  Arguments Good(const std::vector<const char*>& words) const {
    const ParsedArguments parsed = Parse(words);
    EXPECT_TRUE(parsed.arguments.has_value()) << parsed.error;
    return parsed.arguments.value_or(Arguments());
  }
  // Expects invalid usage, and returns the error.
  std::string Bad(const std::vector<const char*>& words) const {
    SCOPED_TRACE(::testing::PrintToString(words));
    const ParsedArguments parsed = Parse(words);
    EXPECT_FALSE(parsed.arguments.has_value());
    EXPECT_EQ(parsed.exit_code, kExitUsage);
    EXPECT_EQ(parsed.output, "");
    EXPECT_NE(parsed.error, "");
    return parsed.error;
  }

 private:
  static void ClearEnvironment() {
    unsetenv("COLUMNS");
    unsetenv("LAMPPOST_NODE");
    unsetenv("LAMPPOST_SERVER");
  }

  const std::string command_;
};

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_TESTING_ARGUMENTS_FIXTURE_H_
