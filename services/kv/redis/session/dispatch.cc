#include "services/kv/redis/session/dispatch.h"

#include <algorithm>
#include <chrono>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/ascii.h"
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
  return multi.IsOpen() && !command.Has(Command::kUnqueued);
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
                      "(not supported by Lamppost; docs/reference/redis.md lists the supported commands)");
}

// Returns the error with which a command is rejected before it runs or is queued.
std::optional<std::string> Rejection(const Command& command, const Request& request, const Client& client) {
  if (!command.Accepts(request)) return WrongArity(command.name);
  if (!command.subcommands.empty() && request.size() > 1) {
    Subcommand subcommand(request);
    const auto is_named = [&](const auto& each) { return subcommand.Is(each.first, each.second); };
    if (std::ranges::none_of(command.Subcommands(), is_named)) return subcommand.Error();
  }
  if (auto missing = client.login.MissingRight(command.name, command.FlagsFor(request))) return missing;
  if (client.OnlyListens() && !command.Has(Command::kSubscribed)) {
    return absl::StrCat(
        "ERR Can't execute '", command.name,
        "': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context");
  }
  if (!IsQueued(command, client.multi)) return std::nullopt;
  if (command.Has(Command::kNoMulti)) return "ERR Command not allowed inside a transaction";
  if (command.Has(Command::kNeedsSession) && !client.multi.HasRoomForGap(request)) {
    return absl::StrCat("ERR the transaction has more than the allowed ", kGapBytesMax,
                        " bytes of commands such as CLIENT and CONFIG; send them outside of MULTI");
  }
  return std::nullopt;
}

void Reject(const Command* command, absl::string_view error, const SessionCall& call) {
  call.client.multi.NoteError();
  if (command != nullptr) ++command->statistics->rejected_calls;
  if (command == nullptr || !command->Has(Command::kExecutes)) return call.reply.Error(error);
  call.client.multi.Discard();
  call.reply.Error(
      absl::StrCat("EXECABORT Transaction discarded because of: ", absl::StripPrefix(error, "ERR ")));
}

std::string Loading(const Hub& hub) {
  return absl::StrCat("LOADING node ", hub.options.node_id, ": ",
                      hub.route().status().value_or(FailoverStatus()).detail);
}

void CountCall(const Command& command, const Request& request, Client* client) {
  command.statistics->calls.fetch_add(1, std::memory_order_relaxed);
  client->last_command.assign(command.name.data(), command.name.size());
  if (request.size() > 1 && !command.subcommands.empty() && IsName(request[1], /*bytes_max=*/16))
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

}  // namespace

void RunSessionCommand(const Command& command, const SessionCall& call) {
  // Later reads must not see an earlier moment than a command such as SUBSCRIBE.
  call.slice.snapshot.reset();
  const auto began = std::chrono::steady_clock::now();
  SessionCommands()[command.index].run(call);
  const uint64_t duration_ns = std::chrono::nanoseconds(std::chrono::steady_clock::now() - began).count();
  command.statistics->duration_ns += duration_ns;
  call.slice.work_ns += duration_ns;
  if (call.reply.errors() > 0) ++command.statistics->failed_calls;
}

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
  const int flags = Command::kScans | (batch.NeedsDriver() ? 0 : Command::kNeedsDriver);
  if (command.Has(Command::kExecutes)) return multi.IsOpen() && (multi.queued().flags & flags) != 0;
  return command.Has(flags | Command::kBlocks) ||
         (IsSessionCommand(command) && !command.Has(Command::kOvertakes));
}

void Dispatch(const Command* command, const SessionCall& call) {
  Request& request = call.request;
  if (command == nullptr) return Reject(command, UnknownCommand(request), call);
  if (const auto error = Rejection(*command, request, call.client)) return Reject(command, *error, call);
  if (call.session.is_refused() && !command->Has(Command::kLoading))
    return Reject(command, Loading(call.hub), call);
  CountCall(*command, request, &call.client);
  if (IsQueued(*command, call.client.multi)) return Enqueue(command, call);
  if (!command->Has(Command::kExecutes)) call.Show(request);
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
