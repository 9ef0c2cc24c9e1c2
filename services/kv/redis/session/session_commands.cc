#include "services/kv/redis/session/session_commands.h"

#include <algorithm>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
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

// A node without its data cannot tell whether a key changes. So the watch stays broken, and EXEC has no
// effect.
void Watch(const SessionCall& call) {
  Multi& multi = call.client.multi;
  if (multi.IsOpen()) return call.reply.Error("ERR WATCH inside MULTI is not allowed");
  const Options& options = call.hub.options;
  const size_t bytes = BytesOf(call.request) + call.request.size() * WatchedKeys::kBytesForAKey;
  if (multi.watched_bytes() + bytes > options.limits().request_bytes())
    return call.session.Fail(TooLargeForBuffers("transaction", options.limits().request_bytes()).message());
  multi.Watch()->BeginCommand();
  if (call.session.is_refused() || !CheckState(options.driver->state(), Need::kKeys).ok())
    return call.reply.Ok();
  Job job;
  job.context.watch = multi.Watch();
  const Command* const command = call.hub.environment.commands.Find(call.request[0]);
  job.Add(command, std::move(call.request));
  call.session.Run(std::move(job), &call.slice, &call.reply);
}

void WatchAtDriver(const Call& call) {
  for (size_t i = 1; i < call.request.size(); ++i) {
    call.transaction.NoteProgress(Transaction::kStepsForALookup +
                                  call.request[i].size() / Transaction::kBytesInAStep);
    if (!call.transaction.status().ok()) return;
    call.context.watch->Add(call.Key(i), call.transaction.now_unix_ms());
  }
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
  if (call.is_in_exec) {
    // As in Redis, it does not wait. The reply of the EXEC waits for the in-sync replica anyway.
    const size_t in_sync = call.hub.route().status().value_or(FailoverStatus()).in_sync.size();
    const bool is_on_disks = call.hub.options.driver->durability() == Durability::kSync;
    return call.reply.Integer(is_on_disks && in_sync > 0 ? static_cast<int64_t>(in_sync - 1) : 0);
  }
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

// Returns false, and lets the command go on at this word in a later slice, if the present one is used up.
bool MayContinueAt(const SessionCall& call, size_t word) {
  call.next_word = call.slice.work_ns < kSliceWorkNs ? 0 : word;
  return call.next_word == 0;
}

// Subscribes to all patterns in one slice. Otherwise another client could take their room after the check. A
// command has few patterns.
template <Topic kTopic>
void Subscribe(const SessionCall& call) {
  if (call.next_word == 0) {
    const auto names = absl::MakeConstSpan(call.request).subspan(1);
    for (const std::string& name : names) {
      if (name.size() > kPatternBytesMax) return call.reply.Error(ChannelTooLong());
    }
    const absl::Status room = kTopic == Topic::kPattern
                                  ? call.hub.environment.subscriptions.CheckRoom(call.client.id, names)
                                  : absl::OkStatus();
    if (!room.ok()) return call.reply.Error(ErrorText(room));
  }
  const size_t bytes_max = call.hub.options.limits().request_bytes();
  for (size_t i = std::max<size_t>(call.next_word, 1); i < call.request.size(); ++i) {
    if (kTopic != Topic::kPattern && !MayContinueAt(call, i)) return;
    call.client.subscriber.Add(kTopic, call.request[i], &call.slice.work_ns);
    ReplySubscription(call, "subscribe", kTopic, &call.request[i]);
    if (call.client.subscriber.bytes() <= bytes_max) continue;
    return call.session.Fail(
        absl::StrCat("the subscriptions take more than the allowed ", bytes_max, " bytes"));
  }
}

template <Topic kTopic>
void Unsubscribe(const SessionCall& call) {
  const std::set<std::string>& subscribed = call.client.subscriber.NamesOf(kTopic);
  const bool removes_all = call.request.size() == 1;
  if (removes_all && subscribed.empty()) return ReplySubscription(call, "unsubscribe", kTopic, nullptr);
  for (size_t i = std::max<size_t>(call.next_word, 1);
       removes_all ? !subscribed.empty() : i < call.request.size(); ++i) {
    if (!MayContinueAt(call, i)) return;
    const std::string name = removes_all ? *subscribed.begin() : call.request[i];
    call.client.subscriber.Remove(kTopic, name, &call.slice.work_ns);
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
  size_t user_word = 0;
  for (size_t i = 2; i < call.request.size(); ++i) {
    if (IsWord(call.request, i, "auth") && i + 2 < call.request.size()) {
      user_word = i + 1;
      i += 2;
    } else if (IsWord(call.request, i, "setname") && i + 1 < call.request.size()) {
      name = call.request[++i];
      if (!CheckClientAttribute("Client names", *name, &call.reply)) return;
    } else {
      return call.reply.Error(
          absl::StrCat("ERR Syntax error in HELLO option '", call.request[i].substr(0, 128), "'"));
    }
  }
  if (user_word != 0 && !Authenticate(call, call.request[user_word], call.request[user_word + 1])) return;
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
  const char* const role = call.session.is_refused() ? "replica" : "master";
  for (const absl::string_view word : {"mode", "standalone", "role", role, "modules"}) call.reply.Bulk(word);
  call.reply.Array(0);
}

void Quit(const SessionCall& call) {
  call.session.Drain();
  call.reply.Ok();
}

void Reset(const SessionCall& call) {
  call.next_word = call.client.subscriber.RemoveSome(&call.slice.work_ns) ? 0 : 1;
  if (call.next_word != 0) return;
  call.client.multi.Discard();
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
  Context context;
  call.session.Describe(&context);
  ReplyInfo(call.hub, call.request, context, &transaction, &call.reply);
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
          {"maxmemory", absl::StrCat(hub->options.driver->eviction().live_bytes_max)},
          {"maxmemory-policy", NameOf(hub->options.driver->eviction().policy)},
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

// Returns a value as CONFIG GET would show it.
std::string NormalSetting(const std::string& name, const std::string& value) {
  if (name == "notify-keyspace-events") {
    Subscriptions wanted;
    return wanted.Configure(value) ? wanted.configuration() : value;
  }
  const std::string text = absl::AsciiStrToLower(value);
  if (name == "maxmemory-policy") return absl::StrReplaceAll(text, {{"-lfu", "-lru"}, {"-random", "-lru"}});
  const size_t digits = std::min(text.find_first_not_of("0123456789"), text.size());
  const std::optional<int64_t> number = ParseInteger(text.substr(0, digits));
  if (!number || *number > INT32_MAX || !IsOneOf(name, {"maxmemory", "proto-max-bulk-len"})) return text;
  for (const auto& [unit, bytes] : {std::pair("b", 1),
                                    {"k", 1000},
                                    {"kb", 1 << 10},
                                    {"m", 1'000'000},
                                    {"mb", 1 << 20},
                                    {"g", 1'000'000'000},
                                    {"gb", 1 << 30}}) {
    if (text.substr(digits) == unit) return absl::StrCat(*number * bytes);
  }
  return text;
}

// name: in lower case.
void ChangeSetting(Hub* hub, const std::string& name, const std::string& value, Reply* reply) {
  if (name == "notify-keyspace-events") {
    if (hub->environment.subscriptions.Configure(value)) return reply->Ok();
    return reply->Error(
        "ERR CONFIG SET failed (possibly related to argument 'notify-keyspace-events') - Invalid event class "
        "character. Use 'Ag$lshzxeKEtdn'.");
  }
  const bool is_length = name == "slowlog-max-len";
  const std::optional<int64_t> number = ParseInteger(value);
  if (!number || (is_length && (*number < 0 || *number > SlowLog::kLengthMaxMax)))
    return reply->Error(kNotAnInteger);
  is_length ? hub->environment.slow_log.length_max = *number
            : hub->environment.slow_log.threshold_us = *number;
  reply->Ok();
}

// Frameworks set what they need when they start. Without a change, that succeeds, and needs no admin.
void SetSettings(const SessionCall& call) {
  const Request& request = call.request;
  if (request.size() % 2 != 0) return call.reply.Error(kSyntaxError);
  if (request.size() > 2 + 2 * kSettingPatternsMax) return call.reply.Error(WrongArity("config|set"));
  const auto settings = Settings(&call.hub);
  std::vector<size_t> changes;  // The positions of their names.
  for (size_t i = 2; i < request.size(); i += 2) {
    const auto is_present = [&](const auto& setting) {
      return IsWord(request, i, setting.first) &&
             NormalSetting(std::string(setting.first), request[i + 1]) == setting.second;
    };
    if (std::ranges::none_of(settings, is_present)) changes.push_back(i);
  }
  if (changes.empty()) return call.reply.Ok();
  if (!call.MayRun("config|set", Command::kAdministers)) return;
  const std::string name = absl::AsciiStrToLower(request[changes[0]]);
  if (changes.size() == 1 &&
      IsOneOf(name, {"notify-keyspace-events", "slowlog-log-slower-than", "slowlog-max-len"}))
    return ChangeSetting(&call.hub, name, request[changes[0] + 1], &call.reply);
  call.reply.Error(
      "ERR CONFIG SET can change only notify-keyspace-events, slowlog-log-slower-than and slowlog-max-len, "
      "one at a time; use options of lamppost-kv, such as --redis-maxmemory (docs/reference/redis.md)");
}

void Config(const SessionCall& call) {
  Subcommand subcommand(call.request);
  if (subcommand.Is("get", -3)) return GetSettings(&call.hub, call.request, &call.reply, &call.slice.work_ns);
  subcommand.Is("set", -4) ? SetSettings(call) : subcommand.Reject(&call.reply);
}

void WhoAmI(const SessionCall& call) {
  call.reply.Bulk(call.client.login.user());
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
  constexpr int kOfMulti = kLoading | kUnqueued;
  constexpr int kOfChannels = kLoading | kPubSub | kSubscribed | kNoMulti;
  constexpr int kOfLogin = kLoading | kAnyUser;
  static constexpr SessionCommand kCommands[] = {
      {{"multi", 1, kOfMulti | kOvertakes}, OpenMulti},
      {{"exec", 1, kOfMulti | kExecutes}, Exec},
      {{"discard", 1, kOfMulti | kOvertakes}, Discard},
      {{"watch", -2, kOfMulti | kOvertakes | kReads | kWatches | kNoScript, kAllKeys, WatchAtDriver}, Watch},
      // Within MULTI it only replies, because EXEC ends the watch anyway.
      {{"unwatch", 1, kLoading | kOvertakes | kNoScript, {}, [](const Call& call) { call.reply.Ok(); }},
       Unwatch},
      {{"wait", 3}, Wait},
      {{"subscribe", -2, kOfChannels | kReads}, Subscribe<Topic::kChannel>},
      {{"psubscribe", -2, kOfChannels | kReads}, Subscribe<Topic::kPattern>},
      {{"unsubscribe", -1, kOfChannels}, Unsubscribe<Topic::kChannel>},
      {{"punsubscribe", -1, kOfChannels}, Unsubscribe<Topic::kPattern>},
      {{"ssubscribe", -2, kOfChannels | kReads}, Subscribe<Topic::kShard>},
      {{"sunsubscribe", -1, kOfChannels}, Unsubscribe<Topic::kShard>},
      {{"monitor", 1, kLoading | kAdministers | kNoMulti}, Monitor},
      {{"slowlog", -2, kLoading | kAdministers, {}, nullptr, "get:-2 len:2 reset:2"}, ShowSlowLog},
      {{"hello", -1, kOfLogin | kNoMulti}, Hello},
      {{"auth", -2, kOfLogin}, Auth},
      {{"quit", -1, kOfLogin | kUnqueued | kSubscribed}, Quit},
      {{"reset", 1, kOfLogin | kUnqueued | kSubscribed}, Reset},
      {{"client", -2, kLoading, {}, nullptr, "getname:2 id:2 info:2 kill:-3 list:-2 setinfo:4 setname:3"},
       ManageClients},
      {{"info", -1, kLoading, {}, InfoInTransaction}, Info},
      {{"config", -2, kLoading, {}, nullptr, "get:-3 set:-4"}, Config},
      {{"acl", -2, kLoading, {}, nullptr, "whoami:2"}, WhoAmI},
  };
  return kCommands;
}

}  // namespace lamppost::kv::redis
