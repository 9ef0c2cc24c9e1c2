#include "services/kv/redis/session/dispatch.h"

#include <chrono>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/strip.h"
#include "services/common/text.h"

namespace lamppost::kv::redis {
namespace {

bool IsSessionCommand(const Command& command) {
  return command.index < SessionCommands().size();
}

// Whether the command waits for EXEC.
bool IsQueued(const Command& command, const Multi& multi) {
  return multi.IsOpen() && !IsOneOf(command.name, {"multi", "exec", "discard", "watch", "quit", "reset"});
}

std::string UnknownCommand(const Request& request) {
  constexpr size_t kShownBytesMax = 128;
  const auto shown = [](const std::string& word, size_t bytes) {
    return absl::string_view(word.c_str()).substr(0, bytes);
  };
  std::string arguments;
  for (size_t i = 1; i < request.size() && arguments.size() < kShownBytesMax; ++i)
    absl::StrAppend(&arguments, "'", shown(request[i], kShownBytesMax - arguments.size()), "' ");
  return absl::StrCat("ERR unknown command '", shown(request[0], kShownBytesMax),
                      "', with args beginning with: ", arguments,
                      "(not supported by Lamppost; docs/redis.md lists the supported commands)");
}

// Returns the error with which a command is rejected before it runs or is queued.
std::optional<std::string> Rejection(const Command& command, const Request& request, const Client& client) {
  if (!command.Accepts(request)) return WrongArity(command.name);
  if (auto missing = client.login.MissingRight(command.name, command.FlagsFor(request))) return missing;
  if (client.OnlyListens() && !absl::EndsWith(command.name, "subscribe") &&
      !IsOneOf(command.name, {"ping", "quit", "reset"})) {
    return absl::StrCat(
        "ERR Can't execute '", command.name,
        "': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context");
  }
  if (command.run == nullptr && IsQueued(command, client.multi))
    return "ERR Command not allowed inside a transaction";
  return std::nullopt;
}

void Reject(const Command* command, absl::string_view error, const SessionCall& call) {
  call.client.multi.NoteError();
  if (command != nullptr) ++command->statistics->rejected_calls;
  if (command == nullptr || command->name != "exec") return call.reply.Error(error);
  call.client.multi.Discard();
  call.reply.Error(
      absl::StrCat("EXECABORT Transaction discarded because of: ", absl::StripPrefix(error, "ERR ")));
}

// Client libraries give up if their handshake fails, but retry after LOADING. So these commands, which touch
// no data, also work in a refused session.
bool WorksWhileRefused(const Command& command) {
  return IsOneOf(command.name, {"auth", "hello", "select", "client", "command", "info", "reset", "quit"});
}

void RejectAsLoading(const Command& command, const SessionCall& call) {
  ++command.statistics->rejected_calls;
  call.reply.Error(absl::StrCat("LOADING node ", call.hub.options.node_id, ": ",
                                call.hub.route().status().value_or(FailoverStatus()).detail));
}

void CountCall(const Command& command, const Request& request, Client* client) {
  command.statistics->calls.fetch_add(1, std::memory_order_relaxed);
  client->last_command.assign(command.name.data(), command.name.size());
  if (request.size() > 1 &&
      IsOneOf(command.name, {"client", "config", "script", "pubsub", "slowlog", "memory"}) &&
      IsName(request[1], /*bytes_max=*/16))
    absl::StrAppend(&client->last_command, "|", absl::AsciiStrToLower(request[1]));
}

void Enqueue(const Command* command, const SessionCall& call) {
  const size_t bytes_max = call.hub.options.limits().request_bytes();
  const bool was_intact = call.client.multi.queued().bytes <= bytes_max;
  if (call.client.multi.Enqueue(command, std::move(call.request), bytes_max))
    return call.reply.Simple("QUEUED");
  const absl::Status error = TooLargeForBuffers("transaction", bytes_max);
  if (was_intact) call.hub.limit_failures.Add(error, call.client.socket.Address());
  call.reply.Error(ErrorText(error));
}

void RunSessionCommand(const Command& command, const SessionCall& call) {
  // Later reads must not see an earlier moment than a command such as WATCH or SUBSCRIBE.
  call.slice.snapshot.reset();
  const auto began = std::chrono::steady_clock::now();
  SessionCommands()[command.index].run(call);
  const uint64_t duration_ns = std::chrono::nanoseconds(std::chrono::steady_clock::now() - began).count();
  command.statistics->duration_ns += duration_ns;
  call.slice.work_ns += duration_ns;
  if (call.reply.errors() > 0) ++command.statistics->failed_calls;
}

}  // namespace

CommandTable NewCommandTable() {
  std::vector<Command> commands;
  for (const SessionCommand& each : SessionCommands()) commands.push_back(each.command);
  return CommandTable(std::move(commands));
}

// | the command                     | waits, because                                  |
// | scans                           | it would hold up the driver                     |
// | writes, and the batch does not  | it would move the reads before it to the driver |
// | may block, or needs the session | it runs outside of the batch                    |
bool MustAwaitBatch(const Command& command, const Multi& multi, const Batch& batch) {
  if (batch.empty() || IsQueued(command, multi)) return false;
  const int flags = Command::kScans | (batch.NeedsDriver() ? 0 : Command::kWrites | Command::kScripts);
  if (command.name == "exec") return multi.IsOpen() && (multi.queued().flags & flags) != 0;
  if (IsSessionCommand(command)) return !IsOneOf(command.name, {"multi", "discard", "unwatch"});
  return (command.flags & (flags | Command::kBlocks)) != 0;
}

void Dispatch(const Command* command, const SessionCall& call) {
  Request& request = call.request;
  if (command == nullptr) return Reject(command, UnknownCommand(request), call);
  if (const auto error = Rejection(*command, request, call.client)) return Reject(command, *error, call);
  if (call.session.is_refused() && !WorksWhileRefused(*command)) return RejectAsLoading(*command, call);
  CountCall(*command, request, &call.client);
  if (IsQueued(*command, call.client.multi)) return Enqueue(command, call);
  if (command->name != "exec") call.Show(request);
  if (IsSessionCommand(*command)) return RunSessionCommand(*command, call);
  if (call.client.OnlyListens() && request.size() <= 2) {  // PING, whose reply must look like a message.
    call.reply.Array(2);
    call.reply.Bulk("pong");
    return call.reply.Bulk(request.size() == 2 ? request[1] : "");
  }
  Job job;
  job.Add(command, std::move(request));
  call.session.Run(std::move(job), &call.slice, &call.reply);
}

}  // namespace lamppost::kv::redis
