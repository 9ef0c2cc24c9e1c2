#include "services/kv/redis/commands/command_table.h"

#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "services/common/check.h"

namespace lamppost::kv::redis {

CommandTable::CommandTable(std::vector<Command> first_commands) : commands_(std::move(first_commands)) {
  for (const absl::Span<const Command> group :
       {StringCommands(), MapCommands(), ListCommands(), SortedSetCommands(), StreamCommands(), KeyCommands(),
        BitCommands(), HyperLogLogCommands(), ScriptCommands(), PubSubCommands(), ServerCommands(),
        GroupCommands(), GeoCommands()})
    commands_.insert(commands_.end(), group.begin(), group.end());
  for (Command& command : commands_) {
    if (command.run == nullptr) command.flags |= Command::kNeedsSession;
    if (command.Has(Command::kScripts | Command::kNeedsSession)) command.flags |= Command::kNoScript;
    command.index = statistics_.size();
    command.statistics = &statistics_.emplace_back();
    by_name_[command.name] = &command;
  }
  LAMPPOST_CHECK(by_name_.size() == commands_.size(), "each command has a name of its own");
}

std::vector<std::string> CommandTable::Names() const {
  std::vector<std::string> names;
  for (const Command& command : all()) {
    names.emplace_back(command.name);
    for (const auto& [subcommand, arity] : command.Subcommands())
      names.push_back(absl::StrCat(command.name, "|", subcommand));
  }
  return names;
}

const Command* CommandTable::Find(absl::string_view name) const {
  constexpr size_t kNameBytesMax = 32;
  const auto it = by_name_.find(absl::AsciiStrToLower(name.substr(0, kNameBytesMax)));
  return it == by_name_.end() ? nullptr : it->second;
}

}  // namespace lamppost::kv::redis
