// The arguments of the conflicts commands.
#ifndef LAMPPOST_CLIENTS_CLI_CONFLICT_ARGUMENTS_H_
#define LAMPPOST_CLIENTS_CLI_CONFLICT_ARGUMENTS_H_

#include <optional>
#include <string>

#include "absl/status/status.h"

namespace CLI {
class App;
}

namespace lamppost::cli {

enum class ConflictAction { kList, kWatch, kResolve };
// Which entries of the ledger to list.
enum class ConflictFilter { kAll, kOpen };

struct ConflictArguments {
  ConflictAction action = ConflictAction::kList;
  std::string key;                    // Empty: all keys, or those with the prefix.
  std::optional<std::string> prefix;  // For kList and kResolve, instead of the key.
  ConflictFilter filter = ConflictFilter::kAll;
  std::string keep;        // For kResolve: "loser", "winner" or a value as for put.
  std::string loser;       // For kResolve: a version as `conflicts` shows it. Empty: all.
  bool is_forced = false;  // For kResolve: also replace a value that has changed since its conflict.
};

// Adds the commands. `arguments` must outlive the app. Returns `conflicts resolve`, to which the caller adds
// the options of a write.
CLI::App* AddConflictVerbs(CLI::App* app, ConflictArguments* arguments);

// INVALID_ARGUMENT if the arguments do not fit together.
absl::Status CheckConflictArguments(const ConflictArguments& arguments);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_CONFLICT_ARGUMENTS_H_
