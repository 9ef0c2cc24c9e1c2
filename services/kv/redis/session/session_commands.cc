#include "services/kv/redis/session/session_commands.h"

#include <algorithm>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/kv/redis/protocol/glob.h"
#include "services/kv/redis/session/info.h"

namespace lamppost::kv::redis {
namespace {

constexpr size_t kSettingPatternsMax = 64;

bool IsWord(const Request& request, size_t index, absl::string_view word) {
  return absl::EqualsIgnoreCase(request[index], word);
}

void OpenMulti(const SessionCall& call) {
  if (call.client.multi.IsOpen()) return call.reply.Error("ERR MULTI calls can not be nested");
  call.client.multi.Open();
  call.reply.Ok();
}

void Exec(const SessionCall& call) {
  if (!call.client.multi.IsOpen()) return call.reply.Error("ERR EXEC without MULTI");
  std::optional<Job> job = call.client.multi.Exec();
  if (!job) return call.reply.Error("EXECABORT Transaction discarded because of previous errors.");
  // The user may have lost a role since the commands were queued.
  if (!call.MayRun("exec", job->flags)) return;
  for (const Job::Invocation& each : job->invocations) call.Show(each.request);
  call.Show(call.request);
  call.session.Run(*std::move(job), &call.slice, &call.reply);
}

void Discard(const SessionCall& call) {
  if (!call.client.multi.IsOpen()) return call.reply.Error("ERR DISCARD without MULTI");
  call.client.multi.Discard();
  call.reply.Ok();
}

void Watch(const SessionCall& call) {
  if (call.client.multi.IsOpen()) return call.reply.Error("ERR WATCH inside MULTI is not allowed");
  const Options& options = call.hub.options;
  const TimedSnapshot snapshot = options.driver->read_clock().Snapshot(*options.store);
  Transaction transaction(snapshot.store.get(), /*table=*/nullptr, snapshot.unix_ms);
  transaction.Fail(CheckState(options.driver->state(), Need::kKeys));
  // All clients wait meanwhile. Only the processor time counts, so that a busy machine fails no WATCH.
  transaction.ObserveProgress([end_seconds = 0.0]() mutable {
    if (end_seconds == 0) end_seconds = ThreadCpuSeconds() + kReadOnlyTimeoutMs / 1000.0;
    if (ThreadCpuSeconds() < end_seconds) return absl::OkStatus();
    return absl::ResourceExhaustedError(absl::StrCat("WATCH has run for more than the allowed ",
                                                     kReadOnlyTimeoutMs, " ms; watch fewer keys at once"));
  });
  for (size_t i = 1; i < call.request.size() && transaction.status().ok(); ++i) {
    std::string key = StoredKey(call.client.database, call.request[i]);
    const Timestamp version = transaction.VersionOf(key);
    call.client.multi.Watch({std::move(key), version});
    if (call.client.multi.watched_bytes() > options.limits().request_bytes())
      return call.session.Fail(TooLargeForBuffers("transaction", options.limits().request_bytes()).message());
  }
  if (!transaction.status().ok()) return call.reply.Error(ErrorText(transaction.status()));
  call.reply.Ok();
}

void Unwatch(const SessionCall& call) {
  call.client.multi.Discard();
  call.reply.Ok();
}

void Wait(const SessionCall& call) {
  const std::optional<int64_t> wanted = ParseInteger(call.request[1]);
  const std::optional<int64_t> timeout_ms = ParseInteger(call.request[2]);
  if (!wanted) return call.reply.Error(kNotAnInteger);
  if (!timeout_ms) return call.reply.Error("ERR timeout is not an integer or out of range");
  if (*timeout_ms < 0) return call.reply.Error("ERR timeout is negative");
  auto wait = std::make_shared<ReplicaWait>();
  wait->client = call.client.id;
  wait->wanted = *wanted;
  constexpr int64_t kYearMs = int64_t{365} * 24 * 3600 * 1000;
  wait->until_ms = MonotonicMs() + (*timeout_ms == 0 ? kYearMs : std::min(*timeout_ms, kYearMs));
  if (absl::Status status = call.hub.replica_waits.Begin(wait); !status.ok())
    return call.reply.Error(ErrorText(status));
  call.session.AwaitReplicas(std::move(wait));
}

// Sharded channels are counted by themselves.
void ReplySubscription(const SessionCall& call, absl::string_view verb, Topic topic,
                       const std::string* name) {
  const auto count = [&](Topic counted) { return std::ssize(call.client.subscriber.NamesOf(counted)); };
  call.reply.Push(3);
  call.reply.Bulk(absl::StrCat(PrefixOf(topic), verb));
  name == nullptr ? call.reply.Null() : call.reply.Bulk(*name);
  call.reply.Integer(topic == Topic::kShard ? count(topic) : count(Topic::kChannel) + count(Topic::kPattern));
}

template <Topic kTopic>
void Subscribe(const SessionCall& call) {
  const auto names = absl::MakeConstSpan(call.request).subspan(1);
  for (const std::string& name : names) {
    if (name.size() > kPatternBytesMax) return call.reply.Error(ChannelTooLong());
  }
  if (kTopic == Topic::kPattern) {
    const absl::Status room = call.hub.environment.subscriptions.CheckRoom(call.client.id, names);
    if (!room.ok()) return call.reply.Error(ErrorText(room));
  }
  const size_t bytes_max = call.hub.options.limits().request_bytes();
  for (const std::string& name : names) {
    call.client.subscriber.Add(kTopic, name, &call.slice.work_ns);
    ReplySubscription(call, "subscribe", kTopic, &name);
    if (call.client.subscriber.bytes() <= bytes_max) continue;
    return call.session.Fail(
        absl::StrCat("the subscriptions take more than the allowed ", bytes_max, " bytes"));
  }
}

template <Topic kTopic>
void Unsubscribe(const SessionCall& call) {
  const std::set<std::string>& subscribed = call.client.subscriber.NamesOf(kTopic);
  const Request names = call.request.size() > 1 ? Request(call.request.begin() + 1, call.request.end())
                                                : Request(subscribed.begin(), subscribed.end());
  if (names.empty()) return ReplySubscription(call, "unsubscribe", kTopic, nullptr);
  for (const std::string& name : names) {
    call.client.subscriber.Remove(kTopic, name);
    ReplySubscription(call, "unsubscribe", kTopic, &name);
  }
}

void Monitor(const SessionCall& call) {
  call.hub.publisher.AddMonitor(call.client.id);
  call.reply.Ok();
}

void ShowSlowLog(const SessionCall& call) {
  call.hub.environment.slow_log.Answer(call.request, &call.reply);
}

// Replies with an error if it returns false.
bool Authenticate(const SessionCall& call, absl::string_view user, const std::string& token) {
  if (call.client.login.Authenticate(user, token)) return true;
  call.reply.Error("WRONGPASS invalid username-password pair or user is disabled.");
  return false;
}

void Auth(const SessionCall& call) {
  if (call.request.size() > 3) return call.reply.Error(kSyntaxError);
  if (call.request.size() == 2 && call.hub.options.gate == nullptr) {
    return call.reply.Error(
        "ERR AUTH <password> called without any password configured for the default user. Are you sure your "
        "configuration is correct?");
  }
  if (Authenticate(call, call.request.size() == 3 ? call.request[1] : "default", call.request.back()))
    call.reply.Ok();
}

void Hello(const SessionCall& call) {
  const std::optional<int64_t> version =
      call.request.size() > 1 ? ParseInteger(call.request[1]) : static_cast<int>(call.client.version);
  if (!version) return call.reply.Error("ERR Protocol version is not an integer or out of range");
  if (*version != 2 && *version != 3) return call.reply.Error("NOPROTO unsupported protocol version");
  std::optional<std::string> name;
  for (size_t i = 2; i < call.request.size(); ++i) {
    if (IsWord(call.request, i, "auth") && i + 2 < call.request.size()) {
      if (!Authenticate(call, call.request[i + 1], call.request[i + 2])) return;
      i += 2;
    } else if (IsWord(call.request, i, "setname") && i + 1 < call.request.size()) {
      name = call.request[++i];
      if (!CheckClientAttribute("Client names", *name, &call.reply)) return;
    } else {
      return call.reply.Error(
          absl::StrCat("ERR Syntax error in HELLO option '", call.request[i].substr(0, 128), "'"));
    }
  }
  if (!call.client.login.IsKnown()) {
    return call.reply.Error(
        "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO AUTH <user> "
        "<pass> option can be used to authenticate the client and select the RESP protocol version at the "
        "same time");
  }
  if (name) call.client.name = *name;
  call.client.version = static_cast<Resp>(*version);
  call.reply.set_version(call.client.version);
  call.reply.Map(7);
  for (const absl::string_view word :
       {absl::string_view("server"), {"redis"}, {"version"}, kRedisVersion, {"proto"}})
    call.reply.Bulk(word);
  call.reply.Integer(*version);
  call.reply.Bulk("id");
  call.reply.Integer(static_cast<int64_t>(call.client.id));
  for (const absl::string_view word : {"mode", "standalone", "role", "master", "modules"})
    call.reply.Bulk(word);
  call.reply.Array(0);
}

void Quit(const SessionCall& call) {
  call.session.Drain();
  call.reply.Ok();
}

void Reset(const SessionCall& call) {
  call.client.multi.Discard();
  call.client.subscriber.Clear();
  call.hub.publisher.RemoveMonitor(call.client.id);
  call.client.version = Resp::k2;
  call.client.database = 0;
  call.client.name.clear();
  call.client.login.Reset();
  call.reply.Simple("RESET");
}

void Info(const SessionCall& call) {
  const Options& options = call.hub.options;
  const TimedSnapshot snapshot = options.driver->read_clock().Snapshot(*options.store);
  Transaction transaction(snapshot.store.get(), /*table=*/nullptr, snapshot.unix_ms);
  ReplyInfo(call.hub, call.request, call.client.login.Rights(),
            call.session.is_refused() ? nullptr : &transaction, &call.reply);
}

void InfoInTransaction(const Call& call) {
  call.environment().reply_info(call);
}

std::vector<std::pair<absl::string_view, std::string>> Settings(Hub* hub) {
  const bool is_sync = hub->options.driver->durability() == Durability::kSync;
  return {{"appendfsync", is_sync ? "always" : "everysec"},
          {"appendonly", "yes"},
          {"databases", absl::StrCat(kDatabases)},
          {"maxclients", absl::StrCat(hub->options.ClientsMax())},
          {"maxmemory", "0"},
          {"maxmemory-policy", "noeviction"},
          {"notify-keyspace-events", hub->environment.subscriptions.configuration()},
          {"proto-max-bulk-len", absl::StrCat(hub->options.value_bytes_max)},
          {"save", ""},
          {"slowlog-log-slower-than", absl::StrCat(hub->environment.slow_log.threshold_us.load())},
          {"slowlog-max-len", absl::StrCat(hub->environment.slow_log.length_max)},
          {"timeout", "0"}};
}

void GetSettings(Hub* hub, const Request& request, Reply* reply, size_t* work) {
  if (request.size() > 2 + kSettingPatternsMax) return reply->Error(WrongArity("config|get"));
  std::vector<Glob> globs;
  for (size_t i = 2; i < request.size(); ++i) {
    if (request[i].size() <= kPatternBytesMax) globs.emplace_back(absl::AsciiStrToLower(request[i]), work);
  }
  auto settings = Settings(hub);
  std::erase_if(settings, [&](const auto& setting) {
    return std::ranges::none_of(globs, [&](const Glob& glob) { return glob.Matches(setting.first, work); });
  });
  reply->Map(settings.size());
  for (const auto& [name, value] : settings) {
    reply->Bulk(name);
    reply->Bulk(value);
  }
}

void SetSetting(Hub* hub, const Request& request, Reply* reply) {
  const bool is_length = IsWord(request, 2, "slowlog-max-len");
  const bool is_number = is_length || IsWord(request, 2, "slowlog-log-slower-than");
  if (request.size() != 4 || (!is_number && !IsWord(request, 2, "notify-keyspace-events"))) {
    return reply->Error(
        "ERR CONFIG SET supports only notify-keyspace-events, slowlog-log-slower-than and slowlog-max-len, "
        "one at a time; use the options of lamppost-kv (docs/redis.md)");
  }
  if (is_number) {
    const std::optional<int64_t> number = ParseInteger(request[3]);
    if (!number || (is_length && (*number < 0 || *number > SlowLog::kLengthMaxMax)))
      return reply->Error(kNotAnInteger);
    is_length ? hub->environment.slow_log.length_max = *number
              : hub->environment.slow_log.threshold_us = *number;
    return reply->Ok();
  }
  if (hub->environment.subscriptions.Configure(request[3])) return reply->Ok();
  reply->Error(
      "ERR CONFIG SET failed (possibly related to argument 'notify-keyspace-events') - Invalid event class "
      "character. Use 'Ag$lshzxeKEtd'.");
}

void Config(const SessionCall& call) {
  Subcommand subcommand(call.request);
  if (subcommand.Is("get", -3)) return GetSettings(&call.hub, call.request, &call.reply, &call.slice.work_ns);
  if (!subcommand.Is("set", -4)) return subcommand.Reject(&call.reply);
  // Frameworks switch notifications on when they start. Without a change, that needs no admin.
  Subscriptions wanted;
  const bool is_unchanged = call.request.size() == 4 && IsWord(call.request, 2, "notify-keyspace-events") &&
                            wanted.Configure(call.request[3]) &&
                            wanted.configuration() == call.hub.environment.subscriptions.configuration();
  if (!is_unchanged && !call.MayRun("config|set", Command::kAdministers)) return;
  SetSetting(&call.hub, call.request, &call.reply);
}

// The last four parts are empty: categories, tips, key specifications and subcommands.
void DescribeCommand(const Command& command, Reply* reply) {
  reply->Array(10);
  reply->Bulk(command.name);
  reply->Integer(command.arity);
  const bool writes = (command.flags & Command::kWrites) != 0;
  const bool reads =
      (command.flags & (Command::kReads | Command::kScripts)) == Command::kReads && command.run != nullptr;
  const bool blocks = (command.flags & Command::kBlocks) != 0;
  reply->Set((writes || reads ? 1 : 0) + (blocks ? 1 : 0));
  if (writes || reads) reply->Simple(writes ? "write" : "readonly");
  if (blocks) reply->Simple("blocking");
  for (const int index : {command.keys.first, command.keys.last, command.keys.step}) reply->Integer(index);
  for (int part = 0; part < 4; ++part) reply->Set(0);
}

// There is no COMMAND DOCS. redis-cli then uses its own help texts.
void DescribeCommands(const SessionCall& call) {
  const absl::Span<const Command> commands = call.hub.environment.commands.all();
  Subcommand subcommand(call.request);
  if (call.request.size() == 1 || (call.request.size() == 2 && IsWord(call.request, 1, "info"))) {
    call.reply.Array(commands.size());
    for (const Command& command : commands) DescribeCommand(command, &call.reply);
  } else if (subcommand.Is("count", 2)) {
    call.reply.Integer(static_cast<int64_t>(commands.size()));
  } else if (subcommand.Is("list", 2)) {
    call.reply.Array(commands.size());
    for (const Command& command : commands) call.reply.Bulk(command.name);
  } else if (IsWord(call.request, 1, "info")) {
    call.reply.Array(call.request.size() - 2);
    for (size_t i = 2; i < call.request.size(); ++i) {
      if (const Command* const command = call.hub.environment.commands.Find(call.request[i])) {
        DescribeCommand(*command, &call.reply);
      } else {
        call.reply.Null();
      }
    }
  } else {
    subcommand.Reject(&call.reply);
  }
}

}  // namespace

bool SessionCall::MayRun(absl::string_view name, int flags) const {
  const std::optional<std::string> error = client.login.MissingRight(name, flags);
  if (error) reply.Error(*error);
  return !error;
}

void SessionCall::Show(const Request& shown) const {
  if (hub.publisher.HasMonitors() && !hub.publisher.IsMonitor(client.id))
    hub.publisher.Show(MonitorLine(client.database, client.socket.Address(), shown));
}

absl::Span<const SessionCommand> SessionCommands() {
  using enum Command::Flags;
  static constexpr SessionCommand kCommands[] = {
      {{"multi", 1}, OpenMulti},
      {{"exec", 1}, Exec},
      {{"discard", 1}, Discard},
      {{"watch", -2, kReads, kAllKeys}, Watch},
      // Within MULTI it only replies, because EXEC ends the watch anyway.
      {{"unwatch", 1, 0, {}, [](const Call& call) { call.reply.Ok(); }}, Unwatch},
      {{"wait", 3}, Wait},
      {{"subscribe", -2, kReads}, Subscribe<Topic::kChannel>},
      {{"psubscribe", -2, kReads}, Subscribe<Topic::kPattern>},
      {{"unsubscribe", -1}, Unsubscribe<Topic::kChannel>},
      {{"punsubscribe", -1}, Unsubscribe<Topic::kPattern>},
      {{"ssubscribe", -2, kReads}, Subscribe<Topic::kShard>},
      {{"sunsubscribe", -1}, Unsubscribe<Topic::kShard>},
      {{"monitor", 1, kAdministers}, Monitor},
      {{"slowlog", -2, kAdministers, {}, nullptr, "get len reset"}, ShowSlowLog},
      {{"hello", -1, kAnyUser}, Hello},
      {{"auth", -2, kAnyUser}, Auth},
      {{"quit", -1, kAnyUser}, Quit},
      {{"reset", 1, kAnyUser}, Reset},
      {{"client", -2, 0, {}, nullptr, "getname id info kill list setinfo setname"}, ManageClients},
      {{"info", -1, 0, {}, InfoInTransaction}, Info},
      {{"config", -2, 0, {}, nullptr, "get set"}, Config},
      {{"command", -1, 0, {}, nullptr, "count info list"}, DescribeCommands},
  };
  return kCommands;
}

}  // namespace lamppost::kv::redis
