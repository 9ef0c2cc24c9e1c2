// The commands that need neither keys nor their session.

#include <string>
#include <utility>
#include <vector>

#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "services/common/host.h"
#include "services/kv/redis/commands/command.h"
#include "services/kv/redis/commands/environment.h"

namespace lamppost::kv::redis {
namespace {

void Ping(const Call& call) {
  if (call.request.size() > 2) return call.reply.Error(WrongArity("ping"));
  if (call.request.size() == 2) return call.reply.Bulk(call.request[1]);
  call.reply.Simple("PONG");
}

// A node that may not serve answers like a replica that has lost its master.
void Role(const Call& call) {
  if (!call.context.is_refused) {
    call.reply.Array(3);
    call.reply.Bulk("master");
    call.reply.Integer(0);
    return call.reply.Array(0);
  }
  call.reply.Array(5);
  call.reply.Bulk("slave");
  call.reply.Bulk("?");
  call.reply.Integer(0);
  call.reply.Bulk("connect");
  call.reply.Integer(-1);
}

// Applications use the result as a unique name, so this is not the time of the transaction, which stands
// still for a whole group.
void Time(const Call& call) {
  const uint64_t unix_us = UnixUs();
  call.reply.Array(2);
  call.reply.Bulk(absl::StrCat(unix_us / 1'000'000));
  call.reply.Bulk(absl::StrCat(unix_us % 1'000'000));
}

// Returns the flags of Redis that hold for the command, in Redis's order.
std::vector<absl::string_view> FlagNames(const Command& command) {
  using enum Command::Flags;
  const bool writes = command.Has(kWrites | kAdds) && !command.Has(kPubSub);
  const bool only_reads = command.Has(kReads) && !writes && !command.Has(kPubSub | kNeedsDriver);
  std::vector<absl::string_view> names;
  for (const auto& [name, holds] : {std::pair("write", writes),
                                    {"readonly", only_reads},
                                    {"denyoom", command.Has(kAdds)},
                                    {"admin", command.Has(kAdministers)},
                                    {"pubsub", command.Has(kPubSub)},
                                    {"noscript", command.Has(kNoScript)},
                                    {"blocking", command.Has(kBlocks)},
                                    {"loading", command.Has(kLoading)},
                                    {"no_auth", command.Has(kAnyUser)},
                                    {"no_multi", command.Has(kNoMulti)},
                                    {"movablekeys", command.Has(kMovableKeys)}}) {
    if (holds) names.push_back(name);
  }
  return names;
}

// The last four parts are empty: categories, tips, key specifications and subcommands.
void DescribeCommand(const Command& command, Reply* reply) {
  reply->Array(10);
  reply->Bulk(command.name);
  reply->Integer(command.arity);
  const std::vector<absl::string_view> flags = FlagNames(command);
  reply->Set(flags.size());
  for (const absl::string_view flag : flags) reply->Simple(flag);
  for (const int index : {command.keys.first, command.keys.last, command.keys.step}) reply->Integer(index);
  for (int part = 0; part < 4; ++part) reply->Set(0);
}

// A node has neither modules nor ACL categories, so these two filters select nothing.
void ListCommandNames(const Call& call) {
  const bool has_filter = call.request.size() == 5 && call.Is(2, "filterby");
  const bool has_pattern = has_filter && call.Is(3, "pattern");
  if (has_filter && (call.Is(3, "module") || call.Is(3, "aclcat"))) return call.reply.Array(0);
  if (!has_pattern && call.request.size() > 2) return call.reply.Error(kSyntaxError);
  const std::string pattern = has_pattern ? absl::AsciiStrToLower(call.request[4]) : "*";
  if (!CheckPattern(call, pattern)) return;
  NameFilter filter(call, pattern);
  std::vector<std::string> names = call.environment().commands.Names();
  std::erase_if(names, [&](const std::string& name) { return !filter.Matches(name); });
  call.reply.Array(names.size());
  for (const std::string& name : names) call.reply.Bulk(name);
}

// There is no COMMAND DOCS. redis-cli then uses its own help texts.
void DescribeCommands(const Call& call) {
  const CommandTable& table = call.environment().commands;
  Subcommand subcommand(call.request);
  if (call.request.size() == 1 || (call.request.size() == 2 && call.Is(1, "info"))) {
    call.reply.Array(table.all().size());
    for (const Command& command : table.all()) DescribeCommand(command, &call.reply);
  } else if (subcommand.Is("count", 2)) {
    call.reply.Integer(std::ssize(table.all()));
  } else if (subcommand.Is("list", -2)) {
    ListCommandNames(call);
  } else if (call.Is(1, "info")) {
    call.reply.Array(call.request.size() - 2);
    for (size_t i = 2; i < call.request.size() && call.transaction.status().ok(); ++i) {
      call.transaction.NoteProgress(2);
      const Command* const command = table.Find(call.request[i]);
      command == nullptr ? call.reply.Null() : DescribeCommand(*command, &call.reply);
    }
  } else {
    subcommand.Reject(&call.reply);
  }
}

// Clients recognise a single server by this text.
void RefuseClusterMode(const Call& call) {
  call.reply.Error("ERR This instance has cluster support disabled");
}

void ListNothing(const Call& call) {
  call.reply.Array(0);
}

// Answers as Redis does while its latency monitor and its latency tracking are off.
void Latency(const Call& call) {
  if (call.Is(1, "reset")) return call.reply.Integer(0);
  call.Is(1, "histogram") ? call.reply.Map(0) : call.reply.Array(0);
}

// A node saves each write, so the latest save is always now.
void LastSave(const Call& call) {
  call.reply.Integer(static_cast<int64_t>(call.transaction.now_unix_ms() / 1000));
}

}  // namespace

absl::Span<const Command> ServerCommands() {
  using enum Command::Flags;
  static constexpr Command kCommands[] = {
      {"ping", -1, kProbes | kSubscribed, {}, Ping},
      {"echo", 2, kLoading, {}, [](const Call& call) { call.reply.Bulk(call.request[1]); }},
      {"role", 1, kLoading, {}, Role},
      {"time", 1, kLoading, {}, Time},
      {"command", -1, kLoading, {}, DescribeCommands, "count:2 info:-2 list:-2"},
      {"cluster", -2, 0, {}, RefuseClusterMode},
      {"readonly", 1, kLoading, {}, RefuseClusterMode},
      {"readwrite", 1, kLoading, {}, RefuseClusterMode},
      {"module", -2, kNoScript, {}, ListNothing, "list:2"},
      {"function", -2, kNoScript, {}, ListNothing, "list:-2"},
      {"latency", -2, kLoading | kNoScript, {}, Latency, "histogram:-2 history:3 latest:2 reset:-2"},
      {"lastsave", 1, kLoading, {}, LastSave},
  };
  return kCommands;
}

}  // namespace lamppost::kv::redis
