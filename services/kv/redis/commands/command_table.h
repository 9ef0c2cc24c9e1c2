// All commands by name, with their statistics. Thread-safe.
#ifndef LAMPPOST_SERVICES_KV_REDIS_COMMANDS_COMMAND_TABLE_H_
#define LAMPPOST_SERVICES_KV_REDIS_COMMANDS_COMMAND_TABLE_H_

#include <deque>
#include <string>
#include <vector>

#include "absl/container/flat_hash_map.h"
#include "absl/strings/string_view.h"
#include "absl/types/span.h"
#include "services/kv/redis/commands/command.h"

namespace lamppost::kv::redis {

class CommandTable {
 public:
  // Holds the commands of a higher layer, which keep their indexes, and then those of this folder.
  explicit CommandTable(std::vector<Command> first_commands);
  CommandTable(const CommandTable&) = delete;
  CommandTable& operator=(const CommandTable&) = delete;

  absl::Span<const Command> all() const { return commands_; }
  // Returns the name of each command, and of each subcommand, such as "client|id".
  std::vector<std::string> Names() const;
  // Returns null for an unsupported command. The name may have any case.
  const Command* Find(absl::string_view name) const;

 private:
  std::vector<Command> commands_;
  std::deque<CommandStatistics> statistics_;
  absl::flat_hash_map<absl::string_view, const Command*> by_name_;
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_COMMANDS_COMMAND_TABLE_H_
