// The commands on Lua scripts. A script runs on the driver's thread within the transaction of its job, so it
// is atomic, and its writes form one event.
//
// The cache is in memory. SCRIPT LOAD also stores the script in the map kScriptsKey, because many
// applications load their scripts only once, and the primary changes more often than a Redis restarts.

#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/kv/core/store/collection.h"
#include "services/kv/redis/commands/command.h"
#include "services/kv/redis/commands/environment.h"
#include "services/kv/redis/commands/job.h"

namespace lamppost::kv::redis {
namespace {

using Script = lua::Sandbox::Script;

constexpr size_t kShaBytes = 40;
constexpr uint64_t kStoredScriptsMax = 1000;

// Returns null if the key has another type: a rescue or a backup can bring any version.
Collection* OpenStoredScripts(const Call& call) {
  const bool is_map = call.transaction.KindOf(kScriptsKey).value_or(Value::Kind::kMap) == Value::Kind::kMap;
  return is_map ? call.transaction.Open(kScriptsKey, Value::Kind::kMap) : nullptr;
}

// As lua::Budget::check. A script shares the limits of its transaction.
auto CheckFor(Transaction* transaction) {
  return [transaction](size_t memory_bytes) {
    constexpr size_t kStepsInAMs = 1'000'000 / kStepNs;
    transaction->SetScratch(memory_bytes);
    transaction->NoteProgress(kStepsInAMs);
    return transaction->status();
  };
}

// Replies with an error if it returns null.
const Script* Compile(const Call& call, absl::string_view source) {
  const absl::StatusOr<const Script*> script = call.environment().sandbox.Add(
      source, {call.transaction.memory_bytes_max(), CheckFor(&call.transaction)});
  if (script.ok()) return *script;
  call.reply.Error(ErrorText(script.status()));
  const bool is_invalid = absl::IsInvalidArgument(script.status()) && ErrorReason(script.status()).empty();
  if (!is_invalid) call.transaction.Fail(script.status());
  return nullptr;
}

// Replies with an error if it returns null.
const Script* FindScript(const Call& call, absl::string_view digits) {
  const std::string sha = absl::AsciiStrToLower(digits.substr(0, kShaBytes + 1));
  if (const Script* const cached = call.environment().sandbox.Find(sha)) return cached;
  const Collection* const stored = OpenStoredScripts(call);
  const std::optional<Value> source = stored == nullptr ? std::nullopt : stored->Find(sha);
  if (source && lua::Sha1Hex(source->bytes) == sha) return Compile(call, source->bytes);
  call.reply.Error("NOSCRIPT No matching script. Please use EVAL.");
  return nullptr;
}

// Returns the error with which a script's command is rejected, or null.
const char* RejectionInScript(const Command& command, const Request& request, int rights, bool is_read_only) {
  if (!command.Accepts(request)) return "ERR Wrong number of args calling Redis command from script";
  if (command.Has(Command::kNoScript)) return "ERR This Redis command is not allowed from script";
  const int flags = command.FlagsFor(request);
  if ((flags & Command::kRights & ~rights) != 0)
    return "ERR The user executing the script can't run this command or subcommand";
  if (is_read_only && (flags & Command::kWrites) != 0)
    return "ERR Write commands are not allowed from read-only scripts.";
  return nullptr;
}

// database: the script's own, which SELECT changes.
void RunInScript(const Call& call, bool is_read_only, int* database, Request request, Reply* reply) {
  constexpr size_t kMonitoredBytesMax = size_t{1} << 20;
  const Command* const found = call.environment().commands.Find(request[0]);
  if (found == nullptr) {
    return reply->Error(absl::StrCat(
        "ERR Unknown Redis command called from script ('", request[0].substr(0, 128),
        "' is not supported by Lamppost; docs/reference/redis.md lists the supported commands)"));
  }
  const Command& command = *found;
  if (const char* const rejection = RejectionInScript(command, request, call.context.rights, is_read_only)) {
    ++command.statistics->rejected_calls;
    return reply->Error(rejection);
  }
  ++command.statistics->calls;
  if (std::string& lines = call.context.monitor_lines;
      call.context.is_monitored && lines.size() < kMonitoredBytesMax)
    absl::StrAppend(&lines, MonitorLine(*database, "lua", request), "\n");
  ScanState scan;
  RunMeasured(command, {request, call.transaction, *reply, *database, call.turn, scan, nullptr, nullptr,
                        call.context, /*is_in_script=*/true});
}

template <bool kBySha, bool kIsReadOnly>
void Eval(const Call& call) {
  const std::optional<int64_t> key_count = call.Integer(2);
  if (!key_count) return;
  if (*key_count < 0) return call.reply.Error("ERR Number of keys can't be negative");
  if (*key_count > std::ssize(call.request) - 3)
    return call.reply.Error("ERR Number of keys can't be greater than number of args");
  const Script* const script = kBySha ? FindScript(call, call.request[1]) : Compile(call, call.request[1]);
  if (script == nullptr) return;
  int database = call.database;
  const auto run_command = [&](Request request, Reply* reply) {
    RunInScript(call, kIsReadOnly || script->is_read_only, &database, std::move(request), reply);
    return call.transaction.status();
  };
  const auto check = CheckFor(&call.transaction);
  const lua::Budget budget = {call.transaction.memory_bytes_max(), check};
  const auto words = absl::MakeConstSpan(call.request).subspan(3);
  call.transaction.Fail(call.environment().sandbox.Run(
      *script, {words.first(*key_count), words.subspan(*key_count), run_command, budget, &call.reply}));
}

void LoadScript(const Call& call) {
  const Script* const script = Compile(call, call.request[2]);
  if (script == nullptr) return;
  call.reply.Bulk(script->sha);
  Collection* const stored = OpenStoredScripts(call);
  if (stored != nullptr && (call.context.rights & Command::kWrites) != 0 &&
      stored->size() < kStoredScriptsMax && script->source.size() <= call.environment().value_bytes_max &&
      !stored->Contains(script->sha))
    stored->Put(script->sha, ValueOf(script->source));
}

void FindScripts(const Call& call) {
  const Collection* const stored = OpenStoredScripts(call);
  call.reply.Array(call.request.size() - 2);
  for (size_t i = 2; i < call.request.size() && call.transaction.status().ok(); ++i) {
    call.transaction.NoteProgress(1);
    const std::string sha = absl::AsciiStrToLower(call.request[i].substr(0, kShaBytes + 1));
    const bool exists =
        call.environment().sandbox.Find(sha) != nullptr || (stored != nullptr && stored->Contains(sha));
    call.reply.Integer(exists ? 1 : 0);
  }
}

void FlushScripts(const Call& call) {
  if (call.request.size() > 3 || (call.request.size() == 3 && !call.Is(2, "sync") && !call.Is(2, "async")))
    return call.reply.Error("ERR SCRIPT FLUSH only support SYNC|ASYNC option");
  call.environment().sandbox.Clear();
  if (call.transaction.Exists(kScriptsKey)) call.transaction.Delete(kScriptsKey);
  call.reply.Ok();
}

// KILL must not wait for the script that it ends, so it does not go to the driver.
int ScriptFlags(int flags, const Request& request) {
  if (absl::EqualsIgnoreCase(request[1], "kill")) return Command::kAdministers;
  return absl::EqualsIgnoreCase(request[1], "flush") ? flags | Command::kWrites : flags;
}

void ManageScripts(const Call& call) {
  Subcommand subcommand(call.request);
  if (subcommand.Is("load", 3)) return LoadScript(call);
  if (subcommand.Is("exists", -3)) return FindScripts(call);
  if (subcommand.Is("flush", -2)) return FlushScripts(call);
  if (!subcommand.Is("kill", 2)) return subcommand.Reject(&call.reply);
  if (call.environment().sandbox.Kill()) return call.reply.Ok();
  call.reply.Error("NOTBUSY No scripts in execution right now.");
}

}  // namespace

absl::Span<const Command> ScriptCommands() {
  constexpr int kFlags = Command::kReads | Command::kScripts;
  static constexpr Command kCommands[] = {
      {"eval", -3, kFlags | Command::kMovableKeys, {}, Eval<false, false>},
      {"evalsha", -3, kFlags | Command::kMovableKeys, {}, Eval<true, false>},
      {"eval_ro", -3, kFlags | Command::kMovableKeys, {}, Eval<false, true>},
      {"evalsha_ro", -3, kFlags | Command::kMovableKeys, {}, Eval<true, true>},
      {"script", -2, kFlags, {}, ManageScripts, "exists:-3 flush:-2 kill:2 load:3", ScriptFlags},
  };
  return kCommands;
}

}  // namespace lamppost::kv::redis
