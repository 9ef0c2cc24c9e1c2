// Explains errors in a command line. CLI11 checks for missing arguments first, so it reports a misspelt
// required option as missing.
#ifndef LAMPPOST_SERVICES_COMMON_USAGE_ERROR_H_
#define LAMPPOST_SERVICES_COMMON_USAGE_ERROR_H_

#include <string>
#include <vector>

namespace CLI {
class App;
class ParseError;
}  // namespace CLI

namespace lamppost {

// Command names that users know from other programs.
struct CommandSynonyms {
  std::string command;  // The command to suggest, such as "snapshot save".
  std::vector<std::string> names;
};

// Explains why `app` failed to parse: names the first option, command or argument that is unknown or
// misplaced, and what to write instead. If there is no such word, returns the text of `error`.
std::string DescribeUsageError(const CLI::App& app, const CLI::ParseError& error,
                               const std::vector<CommandSynonyms>& synonyms = {});

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_COMMON_USAGE_ERROR_H_
