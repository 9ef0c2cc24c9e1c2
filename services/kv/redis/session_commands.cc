// The commands that concern a connection or the server rather than keys.

#include <unistd.h>

#include <algorithm>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_replace.h"
#include "services/common/resources.h"
#include "services/common/version.h"
#include "services/kv/redis/glob.h"
#include "services/kv/redis/session.h"

namespace lamppost::kv::redis {
namespace {

// The version whose replies this port gives. Clients choose their commands by it.
constexpr absl::string_view kRedisVersion = "7.0.15";
constexpr size_t kAttributeBytesMax = 256;
constexpr size_t kSettingPatternsMax = 64;
constexpr size_t kBytesForATopic = 256;  // The memory of a subscription beyond its name.

bool IsWord(const Request& request, size_t index, absl::string_view word) {
  return absl::EqualsIgnoreCase(request[index], word);
}

// Whether the request is this subcommand with an arity as in Command. Sets *is_wrong for another arity.
bool IsSubcommand(const Request& request, absl::string_view name, int arity, bool* is_wrong) {
  if (!IsWord(request, 1, name)) return false;
  *is_wrong = !Command{name, arity}.Accepts(request);
  return !*is_wrong;
}

void ReplyBadSubcommand(const Request& request, bool has_wrong_arity, Reply* reply) {
  if (!has_wrong_arity) return ReplyUnknownSubcommand(request, reply);
  reply->Error(WrongArity(absl::AsciiStrToLower(absl::StrCat(request[0], "|", request[1]))));
}

void ReplySubscription(absl::string_view verb, Topic topic, const std::string* name, size_t count,
                       Reply* reply) {
  reply->Push(3);
  reply->Bulk(absl::StrCat(topic == Topic::kPattern ? "p" : "", verb));
  if (name == nullptr) {
    reply->Null();
  } else {
    reply->Bulk(*name);
  }
  reply->Integer(static_cast<int64_t>(count));
}

// The last four parts are empty: categories, tips, key specifications and subcommands.
void DescribeCommand(const Command& command, Reply* reply) {
  reply->Array(10);
  reply->Bulk(command.name);
  reply->Integer(command.arity);
  const bool writes = (command.flags & Command::kWrites) != 0;
  const bool reads = (command.flags & Command::kReads) != 0 && command.run != nullptr;
  const bool blocks = (command.flags & Command::kBlocks) != 0;
  reply->Set((writes || reads ? 1 : 0) + (blocks ? 1 : 0));
  if (writes || reads) reply->Simple(writes ? "write" : "readonly");
  if (blocks) reply->Simple("blocking");
  for (const int index : {command.keys.first, command.keys.last, command.keys.step}) reply->Integer(index);
  for (int part = 0; part < 4; ++part) reply->Set(0);
}

void Role(const Call& call) {
  call.reply.Array(3);
  call.reply.Bulk("master");
  call.reply.Integer(0);
  call.reply.Array(0);
}

// The rest of INFO if it includes the keyspace. The argument is the text up to the first database.
void InfoWithKeyspace(const Call& call) {
  std::string& text = call.request[1];
  for (int& database = call.scan.database; database < kDatabases; ++database) {
    if (!CountKeys(call, database)) return;
    const KeyCounts counts = std::exchange(call.scan.counts, {});
    if (counts.keys == 0) continue;
    const double average_ms = counts.ttl_sum_ms / static_cast<double>(std::max<size_t>(counts.expiring, 1));
    absl::StrAppend(&text, "db", database, ":keys=", counts.keys, ",expires=", counts.expiring,
                    ",avg_ttl=", static_cast<uint64_t>(average_ms), "\r\n");
  }
  call.reply.Verbatim(text);
}

// The lines about the primary in the section Replication, each after a line break.
std::string FailoverLines(const Hub& hub) {
  const std::optional<FailoverStatus> published = hub.route().status();
  const FailoverStatus status = published.value_or(FailoverStatus());
  return absl::StrCat("\nlamppost_mode:", published && !status.is_independent ? "primary" : "independent",
                      "\nlamppost_primary:", status.primary, "\nlamppost_epoch:", status.epoch,
                      "\nlamppost_in_sync:", absl::StrJoin(status.in_sync, ","));
}

// Returns the names and the lines of the sections of INFO, except for the keyspace.
std::vector<std::pair<absl::string_view, std::string>> InfoSections(const Hub& hub) {
  const Hub::Statistics& statistics = hub.statistics();
  uint64_t calls = 0;
  for (const auto& [name, entry] : hub.commands()) calls += entry.calls;
  const auto blocked = std::count_if(hub.sessions().begin(), hub.sessions().end(),
                                     [](const auto& each) { return each.second->IsWaiting(); });
  const bool is_loading = hub.options().driver->state() != NodeState::kServing;
  return {
      {"Server", absl::StrCat("redis_version:", kRedisVersion,
                              "\nredis_mode:standalone\nprocess_id:", getpid(), "\ntcp_port:", hub.port(),
                              "\nuptime_in_seconds:", (MonotonicMs() - hub.started_ms()) / 1000)},
      {"Clients",
       absl::StrCat("connected_clients:", statistics.connections.load(), "\nblocked_clients:", blocked)},
      {"Memory", absl::StrCat("used_memory:", ResidentBytes(), "\nmaxmemory:0\nmaxmemory_policy:noeviction")},
      {"Persistence", absl::StrCat("loading:", is_loading ? 1 : 0, "\naof_enabled:1")},
      {"Stats", absl::StrCat("total_connections_received:", hub.last_id(), "\ntotal_commands_processed:",
                             calls, "\ntotal_error_replies:", statistics.errors.load())},
      {"Replication",
       absl::StrCat("role:master\nconnected_slaves:", statistics.answering_peers.load(), FailoverLines(hub))},
      {"Cluster", "cluster_enabled:0"},
      {"Lamppost", absl::StrCat("lamppost_version:", kVersion, "\nnode_id:", hub.options().node_id,
                                "\nnode_state:", NameOf(hub.options().driver->state()),
                                "\nmembers:", statistics.members.load())},
  };
}

std::vector<std::pair<absl::string_view, std::string>> Settings(Hub* hub) {
  const bool is_sync = hub->options().driver->options().durability == Durability::kSync;
  return {{"appendfsync", is_sync ? "always" : "everysec"},
          {"appendonly", "yes"},
          {"databases", absl::StrCat(kDatabases)},
          {"maxmemory", "0"},
          {"maxmemory-policy", "noeviction"},
          {"notify-keyspace-events", hub->notifications()->configuration()},
          {"proto-max-bulk-len", absl::StrCat(hub->options().value_bytes_max)},
          {"save", ""},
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
  if (request.size() != 4 || !IsWord(request, 2, "notify-keyspace-events")) {
    return reply->Error(
        "ERR CONFIG SET supports only notify-keyspace-events; use the options of lamppost-kv "
        "(docs/redis.md)");
  }
  if (hub->notifications()->Configure(request[3])) return reply->Ok();
  reply->Error(
      "ERR CONFIG SET failed (possibly related to argument 'notify-keyspace-events') - Invalid event class "
      "character. Use 'Ag$lshzxeKEtd'.");
}

}  // namespace

void Session::EndTransaction() {
  queue_.reset();
  watched_ = std::vector<Job::WatchedKey>();
  watched_bytes_ = 0;
}

void Session::Multi(const Request&, Reply* reply) {
  if (queue_) return reply->Error("ERR MULTI calls can not be nested");
  queue_ = Queue();
  reply->Ok();
}

void Session::Exec(const Request&, Reply* reply) {
  if (!queue_) return reply->Error("ERR EXEC without MULTI");
  Queue queue = *std::move(queue_);
  queue.job.is_exec = true;
  queue.job.watched = std::move(watched_);
  queue.job.bytes += watched_bytes_;
  EndTransaction();
  if (queue.has_error) return reply->Error("EXECABORT Transaction discarded because of previous errors.");
  // The user may have lost a role since the commands were queued.
  if (const auto missing = MissingRight("exec", queue.job.flags)) return reply->Error(*missing);
  Run(std::move(queue.job), reply);
}

void Session::Discard(const Request&, Reply* reply) {
  if (!queue_) return reply->Error("ERR DISCARD without MULTI");
  EndTransaction();
  reply->Ok();
}

void Session::Watch(const Request& request, Reply* reply) {
  if (queue_) return reply->Error("ERR WATCH inside MULTI is not allowed");
  const Options& options = hub_->options();
  const TimedSnapshot snapshot = options.driver->read_clock().Snapshot(*options.store);
  Transaction transaction(snapshot.store.get(), /*table=*/nullptr, snapshot.unix_ms);
  transaction.Fail(CheckState(options.driver->state(), Need::kKeys));
  for (size_t i = 1; i < request.size() && transaction.status().ok(); ++i) {
    std::string key = StoredKey(database_, request[i]);
    const Timestamp version = transaction.VersionOf(key);
    watched_bytes_ += sizeof(Job::WatchedKey) + key.size();
    watched_.push_back({std::move(key), version});
    if (watched_bytes_ > options.RequestBytesMax())
      return Abort(
          absl::StrCat("the watched keys take more than the allowed ", options.RequestBytesMax(), " bytes"));
  }
  if (!transaction.status().ok()) return reply->Error(ErrorText(transaction.status()));
  reply->Ok();
}

void Session::Unwatch(const Request&, Reply* reply) {
  EndTransaction();
  reply->Ok();
}

void Session::Wait(const Request& request, Reply* reply) {
  const std::optional<int64_t> wanted = ParseInteger(request[1]);
  const std::optional<int64_t> timeout_ms = ParseInteger(request[2]);
  if (!wanted) return reply->Error(kNotAnInteger);
  if (!timeout_ms) return reply->Error("ERR timeout is not an integer or out of range");
  if (*timeout_ms < 0) return reply->Error("ERR timeout is negative");
  auto wait = std::make_shared<ReplicaWait>();
  wait->client = id_;
  wait->wanted = *wanted;
  if (absl::Status status = hub_->BeginWait(wait); !status.ok()) return reply->Error(ErrorText(status));
  wait_ = std::move(wait);
  constexpr int64_t kYearMs = int64_t{365} * 24 * 3600 * 1000;
  wait_until_ms_ = MonotonicMs() + (*timeout_ms == 0 ? kYearMs : std::min(*timeout_ms, kYearMs));
  transport_->WakeAt(wait_until_ms_);
}

// There is no PUBLISH, so a subscription to another channel would wait for ever.
template <Topic kTopic>
void Session::Subscribe(const Request& request, Reply* reply) {
  std::set<std::string>& names = topics_[static_cast<size_t>(kTopic)];
  for (size_t i = 1; i < request.size(); ++i) {
    const std::string& name = request[i];
    const size_t literal_bytes = kTopic == Topic::kPattern ? name.find_first_of("*?[\\") : std::string::npos;
    constexpr absl::string_view kPrefix = "__key";
    if (!absl::StartsWith(name, kPrefix.substr(0, literal_bytes))) {
      return reply->Error(
          "ERR only the channels of keyspace notifications are supported, such as __keyevent@0__:del; see "
          "docs/redis.md");
    }
    if (name.size() > kPatternBytesMax)
      return reply->Error(
          absl::StrCat("ERR the name has more than the allowed ", kPatternBytesMax, " bytes"));
  }
  if (kTopic == Topic::kPattern) {
    const absl::Status room = hub_->notifications()->CheckRoom(id_, absl::MakeConstSpan(request).subspan(1));
    if (!room.ok()) return reply->Error(ErrorText(room));
  }
  for (size_t i = 1; i < request.size() && !is_ending_; ++i) {
    if (names.insert(request[i]).second) topic_bytes_ += kBytesForATopic + 2 * request[i].size();
    if (const size_t bytes_max = hub_->options().RequestBytesMax(); topic_bytes_ > bytes_max)
      Abort(absl::StrCat("the subscriptions take more than the allowed ", bytes_max, " bytes"));
    hub_->notifications()->Subscribe(id_, kTopic, request[i], &turn_work_bytes_);
    ReplySubscription("subscribe", kTopic, &request[i], subscriptions(), reply);
  }
  hub_->SubscriptionsChanged();
}

template <Topic kTopic>
void Session::Unsubscribe(const Request& request, Reply* reply) {
  const std::set<std::string>& subscribed = topics_[static_cast<size_t>(kTopic)];
  const Request names = request.size() > 1 ? Request(request.begin() + 1, request.end())
                                           : Request(subscribed.begin(), subscribed.end());
  if (names.empty()) return ReplySubscription("unsubscribe", kTopic, nullptr, subscriptions(), reply);
  for (const std::string& name : names) {
    RemoveSubscription(kTopic, name);
    ReplySubscription("unsubscribe", kTopic, &name, subscriptions(), reply);
  }
}

void Session::RemoveSubscription(Topic topic, const std::string& name) {
  if (topics_[static_cast<size_t>(topic)].erase(name) == 0) return;
  topic_bytes_ -= kBytesForATopic + 2 * name.size();
  hub_->notifications()->Unsubscribe(id_, topic, name);
  hub_->SubscriptionsChanged();
}

void Session::RemoveAllSubscriptions() {
  for (const Topic topic : {Topic::kChannel, Topic::kPattern}) {
    const std::set<std::string>& names = topics_[static_cast<size_t>(topic)];
    while (!names.empty()) RemoveSubscription(topic, std::string(*names.begin()));
  }
}

// A token names its user, so the client may also call itself "default", as clients without a user name do.
bool Session::Authenticate(absl::string_view user, const std::string& token, Reply* reply) {
  security::Gate* const gate = hub_->options().gate;
  bool is_valid = user == "default";
  if (gate != nullptr) {
    const absl::StatusOr<security::Caller> caller = gate->Identify({"", token}, peer_);
    is_valid = caller.ok() && (is_valid || user == caller->identity.name);
  }
  if (!is_valid) {
    reply->Error("WRONGPASS invalid username-password pair or user is disabled.");
  } else if (gate != nullptr) {
    credentials_.token = token;
    policy_number_ = 0;
    RefreshCaller();
  }
  return is_valid;
}

void Session::Auth(const Request& request, Reply* reply) {
  if (request.size() > 3) return reply->Error(kSyntaxError);
  if (request.size() == 2 && hub_->options().gate == nullptr) {
    return reply->Error(
        "ERR AUTH <password> called without any password configured for the default user. Are you sure your "
        "configuration is correct?");
  }
  if (Authenticate(request.size() == 3 ? request[1] : "default", request.back(), reply)) reply->Ok();
}

bool Session::CheckClientAttribute(absl::string_view what, absl::string_view value, Reply* reply) {
  if (!std::all_of(value.begin(), value.end(), absl::ascii_isgraph)) {
    reply->Error(absl::StrCat("ERR ", what, " cannot contain spaces, newlines or special characters."));
    return false;
  }
  if (value.size() <= kAttributeBytesMax) return true;
  reply->Error(absl::StrCat("ERR ", what, " cannot have more than ", kAttributeBytesMax, " characters."));
  return false;
}

void Session::Hello(const Request& request, Reply* reply) {
  const std::optional<int64_t> version =
      request.size() > 1 ? ParseInteger(request[1]) : static_cast<int>(version_);
  if (!version) return reply->Error("ERR Protocol version is not an integer or out of range");
  if (*version != 2 && *version != 3) return reply->Error("NOPROTO unsupported protocol version");
  std::optional<std::string> name;
  for (size_t i = 2; i < request.size(); ++i) {
    if (IsWord(request, i, "auth") && i + 2 < request.size()) {
      if (!Authenticate(request[i + 1], request[i + 2], reply)) return;
      i += 2;
    } else if (IsWord(request, i, "setname") && i + 1 < request.size()) {
      name = request[++i];
      if (!CheckClientAttribute("Client names", *name, reply)) return;
    } else {
      return reply->Error(absl::StrCat("ERR Syntax error in HELLO option '", request[i].substr(0, 128), "'"));
    }
  }
  if (!caller_) {
    return reply->Error(
        "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO AUTH <user> "
        "<pass> option can be used to authenticate the client and select the RESP protocol version at the "
        "same "
        "time");
  }
  if (name) name_ = *name;
  version_ = static_cast<Resp>(*version);
  reply->set_version(version_);
  reply->Map(7);
  for (const absl::string_view word :
       {absl::string_view("server"), {"redis"}, {"version"}, kRedisVersion, {"proto"}})
    reply->Bulk(word);
  reply->Integer(*version);
  reply->Bulk("id");
  reply->Integer(static_cast<int64_t>(id_));
  for (const absl::string_view word : {"mode", "standalone", "role", "master", "modules"}) reply->Bulk(word);
  reply->Array(0);
}

void Session::Quit(const Request&, Reply* reply) {
  is_ending_ = true;
  reply->Ok();
}

void Session::Reset(const Request&, Reply* reply) {
  EndTransaction();
  RemoveAllSubscriptions();
  version_ = Resp::k2;
  database_ = 0;
  name_.clear();
  credentials_.token.reset();
  policy_number_ = 0;
  RefreshCaller();
  reply->Simple("RESET");
}

std::string Session::Describe() const {
  const std::string address =
      absl::StrCat(security::HostOfPeer(peer_), peer_.substr(std::min(peer_.rfind(':'), peer_.size())));
  return absl::StrCat(
      "id=", id_, " addr=", address, " name=", name_, " age=", (MonotonicMs() - started_ms_) / 1000,
      " db=", database_, " sub=", topics_[0].size(), " psub=", topics_[1].size(),
      " multi=", queue_ ? static_cast<int64_t>(queue_->job.invocations.size()) : -1,
      " tot-mem=", account_.bytes(), " user=", caller_ ? caller_->identity.name : "",
      " resp=", static_cast<int>(version_), " lib-name=", library_name_, " lib-ver=", library_version_, "\n");
}

void Session::Client(const Request& request, Reply* reply) {
  bool has_wrong_arity = false;
  const auto is = [&](absl::string_view name, int arity) {
    return IsSubcommand(request, name, arity, &has_wrong_arity);
  };
  if (is("id", 2)) return reply->Integer(static_cast<int64_t>(id_));
  if (is("getname", 2)) return name_.empty() ? reply->Null() : reply->Bulk(name_);
  if (is("info", 2)) return reply->Verbatim(Describe());
  if (is("setname", 3)) {
    if (!CheckClientAttribute("Client names", request[2], reply)) return;
    name_ = request[2];
    return reply->Ok();
  }
  if (is("setinfo", 4)) {
    const bool is_name = IsWord(request, 2, "lib-name");
    if (!is_name && !IsWord(request, 2, "lib-ver"))
      return reply->Error(absl::StrCat("ERR Unrecognized option '", request[2].substr(0, 128), "'"));
    if (!CheckClientAttribute(request[2], request[3], reply)) return;
    (is_name ? library_name_ : library_version_) = request[3];
    return reply->Ok();
  }
  if (!is("list", -2)) return ReplyBadSubcommand(request, has_wrong_arity, reply);
  if (request.size() > 2) return reply->Error(kSyntaxError);
  if (const auto missing = MissingRight("client|list", Command::kAdministers)) return reply->Error(*missing);
  std::string lines;
  for (const auto& [id, session] : hub_->sessions()) lines += session->Describe();
  reply->Verbatim(lines);
}

// Clients call INFO at each connection, so it counts the keys only on request.
void Session::Info(const Request& request, Reply* reply) {
  const auto names = [&](absl::string_view section) {
    return std::any_of(request.begin() + 1, request.end(),
                       [&](const std::string& word) { return absl::EqualsIgnoreCase(word, section); });
  };
  const bool wants_all = names("all") || names("everything");
  std::string text;
  for (const auto& [section, lines] : InfoSections(*hub_)) {
    if (request.size() > 1 && !wants_all && !names("default") && !names(section)) continue;
    absl::StrAppend(&text, text.empty() ? "" : "\r\n", "# ", section, "\r\n",
                    absl::StrReplaceAll(lines, {{"\n", "\r\n"}}), "\r\n");
  }
  const bool can_count =
      CheckState(hub_->options().driver->state(), Need::kKeys).ok() && !MissingRight("info", Command::kReads);
  if (!can_count || (!wants_all && !names("keyspace"))) return reply->Verbatim(text);
  static constexpr Command kKeyspace = {"info", 2, Command::kReads | Command::kScans, {}, InfoWithKeyspace};
  absl::StrAppend(&text, text.empty() ? "" : "\r\n", "# Keyspace\r\n");
  Job job;
  job.Add(&kKeyspace, {"info", std::move(text)});
  Run(std::move(job), reply);
}

void Session::Config(const Request& request, Reply* reply) {
  bool has_wrong_arity = false;
  if (IsSubcommand(request, "get", -3, &has_wrong_arity))
    return GetSettings(hub_, request, reply, &turn_work_bytes_);
  if (!IsSubcommand(request, "set", -4, &has_wrong_arity))
    return ReplyBadSubcommand(request, has_wrong_arity, reply);
  // Frameworks switch notifications on when they start. Without a change, that needs no admin.
  Notifications wanted;
  const bool is_unchanged = request.size() == 4 && wanted.Configure(request[3]) &&
                            wanted.configuration() == hub_->notifications()->configuration();
  if (const auto missing = MissingRight("config|set", is_unchanged ? 0 : Command::kAdministers))
    return reply->Error(*missing);
  SetSetting(hub_, request, reply);
}

// There is no COMMAND DOCS. redis-cli then uses its own help texts.
void Session::ListCommands(const Request& request, Reply* reply) {
  const Hub::Commands& commands = hub_->commands();
  bool has_wrong_arity = false;
  if (request.size() == 1 || (request.size() == 2 && IsWord(request, 1, "info"))) {
    reply->Array(commands.size());
    for (const auto& [name, entry] : commands) DescribeCommand(entry.command, reply);
  } else if (IsSubcommand(request, "count", 2, &has_wrong_arity)) {
    reply->Integer(static_cast<int64_t>(commands.size()));
  } else if (IsSubcommand(request, "list", 2, &has_wrong_arity)) {
    reply->Array(commands.size());
    for (const auto& [name, entry] : commands) reply->Bulk(name);
  } else if (IsWord(request, 1, "info")) {
    reply->Array(request.size() - 2);
    for (size_t i = 2; i < request.size(); ++i) {
      if (const Hub::Entry* const entry = hub_->Find(request[i])) {
        DescribeCommand(entry->command, reply);
      } else {
        reply->Null();
      }
    }
  } else {
    ReplyBadSubcommand(request, has_wrong_arity, reply);
  }
}

absl::Span<const SessionCommand> Session::Commands() {
  using enum Command::Flags;
  static constexpr SessionCommand kCommands[] = {
      {{"multi", 1}, &Session::Multi},
      {{"exec", 1}, &Session::Exec},
      {{"discard", 1}, &Session::Discard},
      {{"watch", -2, kReads, kAllKeys}, &Session::Watch},
      // Within MULTI it only replies, because EXEC ends the watch anyway.
      {{"unwatch", 1, 0, {}, [](const Call& call) { call.reply.Ok(); }}, &Session::Unwatch},
      {{"wait", 3}, &Session::Wait},
      {{"subscribe", -2, kReads}, &Session::Subscribe<Topic::kChannel>},
      {{"psubscribe", -2, kReads}, &Session::Subscribe<Topic::kPattern>},
      {{"unsubscribe", -1}, &Session::Unsubscribe<Topic::kChannel>},
      {{"punsubscribe", -1}, &Session::Unsubscribe<Topic::kPattern>},
      {{"hello", -1, kAnyUser}, &Session::Hello},
      {{"auth", -2, kAnyUser}, &Session::Auth},
      {{"quit", -1, kAnyUser}, &Session::Quit},
      {{"reset", 1, kAnyUser}, &Session::Reset},
      {{"client", -2}, &Session::Client},
      {{"info", -1}, &Session::Info},
      {{"config", -2}, &Session::Config},
      {{"command", -1}, &Session::ListCommands},
      {{"role", 1, 0, {}, Role}},
  };
  return kCommands;
}

}  // namespace lamppost::kv::redis
