// Generates completion scripts for bash, zsh and fish from the program's argument parser, so that they always
// contain all commands and options. CLI11 has no completion. Also quotes words for a shell.
#ifndef LAMPPOST_CLIENTS_CLI_COMPLETION_H_
#define LAMPPOST_CLIENTS_CLI_COMPLETION_H_

#include <string>
#include <vector>

#include "absl/strings/string_view.h"

namespace CLI {
class App;
}

namespace lamppost::cli {

enum class Shell { kBash, kZsh, kFish };

// A command with its subcommands and options. The path of the program itself is "", that of a subcommand
// "fault delay".
struct CompletionCommand {
  struct Option {
    std::vector<std::string> names;  // "-o" and "--output".
    std::string description;
    bool takes_value = false;
    std::vector<std::string> choices;  // Allowed values. Empty: any value.
  };
  struct Subcommand {
    std::string name;
    std::string description;
  };
  std::string path;
  std::vector<Subcommand> subcommands;  // Also contains the allowed values of positional arguments.
  std::vector<Option> options;          // Without the options of the program, which apply to every command.
};

// Returns the program, followed by all commands and subcommands.
std::vector<CompletionCommand> DescribeCommands(const CLI::App& app);

// Returns a completion script. `program` is the name that users type.
std::string CompletionScript(Shell shell, const std::string& program,
                             const std::vector<CompletionCommand>& commands);

// Quotes a word, so that the result can be pasted into a POSIX shell. Returns a word without special
// characters unchanged. Writes words with control characters or invalid UTF-8 as $'…' (bash, zsh and ksh), so
// that these characters do not reach a terminal.
std::string ShellQuote(absl::string_view word);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_COMPLETION_H_
