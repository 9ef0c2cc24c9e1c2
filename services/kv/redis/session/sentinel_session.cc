#include "services/kv/redis/session/sentinel_session.h"

#include <initializer_list>
#include <optional>
#include <vector>

#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "services/kv/redis/commands/command.h"
#include "services/kv/redis/protocol/glob.h"

namespace lamppost::kv::redis {
namespace {

constexpr absl::string_view kSwitchChannel = "+switch-master";
constexpr absl::string_view kReplicaChannel = "+slave";
constexpr absl::string_view kNoMaster =
    "LOADING this node does not know a primary at the moment; ask the other node";

void ReplyWords(std::initializer_list<absl::string_view> words, Reply* reply) {
  for (const absl::string_view word : words) reply->Bulk(word);
}

// Predis uses up the entries of this list on its way to the other node. So a node that sends its clients away
// adds itself at the end, or Predis would have no sentinel left for the next fail-over.
void ListSentinels(const SentinelSession::View& view, Reply* reply) {
  std::vector<Address> sentinels;
  if (view.peer_sentinel) sentinels.push_back(*view.peer_sentinel);
  if (view.peer_sentinel && view.master == SentinelSession::Master::kUnknown)
    sentinels.push_back(view.own_sentinel);
  reply->Array(sentinels.size());
  for (const Address& each : sentinels) {
    reply->Map(5);
    ReplyWords({"name", each.HostPort(), "ip", each.host, "port", absl::StrCat(each.port), "runid", "",
                "flags", "sentinel"},
               reply);
  }
}

// After the error IDONTKNOW, Predis turns to the next sentinel, and forgets this one. After a null, it asks
// this one again.
void NameMaster(const SentinelSession::View& view, Reply* reply) {
  if (view.master == SentinelSession::Master::kUnknown)
    return reply->Error("IDONTKNOW this node cannot serve clients at the moment; ask the other node");
  if (!view.HasMaster()) return reply->NullArray();
  reply->Array(2);
  ReplyWords({view.MasterAddress().host, absl::StrCat(view.MasterAddress().port)}, reply);
}

}  // namespace

void SentinelSession::Answer(absl::string_view* input, const View& view, std::string* output) {
  Reply reply(output, version_);
  const absl::StatusOr<std::optional<Request>> request =
      parser_.Parse(input, {.bytes_max = kRequestBytesMax});
  // The parser's limit does not cover inline commands.
  const size_t bytes = request.ok() && *request ? BytesOf(**request) : parser_.bytes();
  is_over_ = !request.ok() || bytes > kRequestBytesMax;
  if (is_over_) {
    return reply.Error(absl::StrCat("ERR Protocol error: the Sentinel port takes requests of at most ",
                                    kRequestBytesMax, " bytes in the protocol of Redis"));
  }
  if (*request) Run(**request, view, &reply);
}

void SentinelSession::Run(const Request& request, const View& view, Reply* reply) {
  const std::string command = absl::AsciiStrToLower(request[0]);
  const Kind kind = command.starts_with('p') ? Kind::kPattern : Kind::kChannel;
  if (command == "sentinel" && request.size() > 1) return AnswerQuestion(request, view, reply);
  if (IsOneOf(command, {"subscribe", "psubscribe"})) return Subscribe(kind, request, reply);
  if (IsOneOf(command, {"unsubscribe", "punsubscribe"})) return Unsubscribe(kind, request, reply);
  if (IsOneOf(command, {"hello", "auth", "ping"})) {
    // Suppose that the first sentinel of Lettuce names no master. Lettuce then asks the same one again,
    // unless its greeting fails. A subscriber should stay, so its PING always succeeds.
    return view.HasMaster() || !subscriptions_.empty() ? Greet(request, reply) : reply->Error(kNoMaster);
  }
  if (command == "client" && request.size() > 2 &&
      IsOneOf(absl::AsciiStrToLower(request[1]), {"setname", "setinfo"}))
    return reply->Ok();
  if (command == "info") return reply->Verbatim(Info(view));
  if (command == "role") {
    reply->Array(2);
    reply->Bulk("sentinel");
    reply->Array(view.HasMaster() ? 1 : 0);
    if (view.HasMaster()) reply->Bulk(name_);
    return;
  }
  is_over_ = command == "quit";
  if (is_over_) return reply->Ok();
  reply->Error(absl::StrCat("ERR unknown command '", request[0].substr(0, kNameBytesMax),
                            "': this is the Sentinel port; the Redis port is ", view.own_redis.HostPort()));
}

void SentinelSession::Greet(const Request& request, Reply* reply) {
  const std::string command = absl::AsciiStrToLower(request[0]);
  if (command == "hello") return Hello(request, reply);
  if (command == "auth") return reply->Ok();
  const std::string text = request.size() > 1 ? request[1] : "";
  if (version_ == Resp::k2 && !subscriptions_.empty()) {
    reply->Array(2);
    return ReplyWords({"pong", text}, reply);
  }
  request.size() > 1 ? reply->Bulk(text) : reply->Simple("PONG");
}

void SentinelSession::Hello(const Request& request, Reply* reply) {
  if (request.size() > 1) {
    if (!IsOneOf(request[1], {"2", "3"})) return reply->Error("NOPROTO unsupported protocol version");
    version_ = request[1] == "3" ? Resp::k3 : Resp::k2;
    reply->set_version(version_);
  }
  reply->Map(6);
  ReplyWords({"server", "redis", "version", kRedisVersion, "proto"}, reply);
  reply->Integer(static_cast<int>(version_));
  reply->Bulk("id");
  reply->Integer(0);
  ReplyWords({"mode", "sentinel", "modules"}, reply);
  reply->Array(0);
}

void SentinelSession::AnswerQuestion(const Request& request, const View& view, Reply* reply) {
  Subcommand question(request);
  if (question.Is("masters", 2)) {
    reply->Array(view.HasMaster() ? 1 : 0);
    if (view.HasMaster()) DescribeMaster(view, reply);
    return;
  }
  if (question.Is("replicas", 3) || question.Is("slaves", 3)) return reply->Array(0);
  if (question.Is("sentinels", 3)) return ListSentinels(view, reply);
  if (question.Is("failover", 3))
    return reply->Error("ERR the Sentinel port is read-only; use lamppost hand-over");
  const bool wants_address = question.Is("get-master-addr-by-name", 3);
  if (!wants_address && !question.Is("master", 3)) {
    return reply->Error(
        "ERR unknown subcommand or wrong number of arguments; the Sentinel port supports MASTERS, and with a "
        "name GET-MASTER-ADDR-BY-NAME, MASTER, REPLICAS and SENTINELS");
  }
  if (request[2].size() > kNameBytesMax)
    return reply->Error(absl::StrCat("ERR the name has more than the allowed ", kNameBytesMax, " bytes"));
  name_ = request[2];
  if (wants_address) return NameMaster(view, reply);
  view.HasMaster() ? DescribeMaster(view, reply) : reply->Error(kNoMaster);
}

void SentinelSession::DescribeMaster(const View& view, Reply* reply) const {
  const Address& master = view.MasterAddress();
  reply->Map(6);
  ReplyWords({"name", name_, "ip", master.host, "port", absl::StrCat(master.port), "flags", "master",
              "num-slaves", "0", "num-other-sentinels", view.peer_sentinel ? "1" : "0"},
             reply);
}

std::string SentinelSession::Info(const View& view) const {
  std::string text = absl::StrCat(
      "# Server\r\nredis_version:", kRedisVersion,
      "\r\nredis_mode:sentinel\r\n\r\n# Sentinel\r\nsentinel_masters:", view.HasMaster() ? 1 : 0, "\r\n");
  if (view.HasMaster()) {
    absl::StrAppend(&text, "master0:name=", name_, ",status=ok,address=", view.MasterAddress().HostPort(),
                    ",slaves=0,sentinels=", view.peer_sentinel ? 2 : 1, "\r\n");
  }
  return text;
}

void SentinelSession::Subscribe(Kind kind, const Request& request, Reply* reply) {
  const absl::string_view verb = kind == Kind::kPattern ? "psubscribe" : "subscribe";
  if (request.size() == 1) return reply->Error(WrongArity(verb));
  for (const std::string& name : absl::MakeConstSpan(request).subspan(1)) {
    const bool has_room = subscriptions_.size() < kSubscriptionsMax || subscriptions_.contains({kind, name});
    if (!has_room || name.size() > kNameBytesMax) {
      return reply->Error(absl::StrCat("ERR the Sentinel port allows ", kSubscriptionsMax,
                                       " subscriptions of at most ", kNameBytesMax, " bytes"));
    }
    size_t work = 0;
    std::vector<absl::string_view>& channels =
        subscriptions_[{kind, name}] = {kSwitchChannel, kReplicaChannel};
    std::erase_if(channels, [&](absl::string_view channel) {
      return kind == Kind::kPattern ? !Glob(name, &work).Matches(channel, &work) : name != channel;
    });
    Confirm(verb, &name, reply);
  }
}

void SentinelSession::Unsubscribe(Kind kind, const Request& request, Reply* reply) {
  const absl::string_view verb = kind == Kind::kPattern ? "punsubscribe" : "unsubscribe";
  std::vector<std::string> names(request.begin() + 1, request.end());
  for (const auto& [subscription, channels] : subscriptions_) {
    if (request.size() == 1 && subscription.first == kind) names.push_back(subscription.second);
  }
  if (names.empty()) Confirm(verb, nullptr, reply);
  for (const std::string& name : names) {
    subscriptions_.erase({kind, name});
    Confirm(verb, &name, reply);
  }
}

void SentinelSession::Confirm(absl::string_view verb, const std::string* name, Reply* reply) const {
  reply->Push(3);
  reply->Bulk(verb);
  name == nullptr ? reply->Null() : reply->Bulk(*name);
  reply->Integer(std::ssize(subscriptions_));
}

// The old master is always the other node. As at Redis Sentinel, a second message calls it a replica now.
// node-redis 5 moves only after that one.
void SentinelSession::Announce(const View& view, std::string* output) const {
  if (!view.HasMaster()) return;
  const Address old =
      view.master == Master::kPeer ? view.own_redis : view.peer_redis.value_or(view.own_redis);
  const std::string from = absl::StrCat(" ", old.host, " ", old.port);
  const std::string to = absl::StrCat(" ", view.MasterAddress().host, " ", view.MasterAddress().port);
  const std::string switched = absl::StrCat(name_, from, to);
  const std::string replica = absl::StrCat("slave ", old.HostPort(), from, " @ ", name_, to);
  Reply reply(output, version_);
  for (const auto& [subscription, channels] : subscriptions_) {
    for (const absl::string_view channel : channels) {
      if (channel == kReplicaChannel && !view.peer_redis) continue;
      const bool is_pattern = subscription.first == Kind::kPattern;
      reply.Push(is_pattern ? 4 : 3);
      is_pattern ? ReplyWords({"pmessage", subscription.second}, &reply) : reply.Bulk("message");
      ReplyWords({channel, channel == kSwitchChannel ? switched : replica}, &reply);
    }
  }
}

}  // namespace lamppost::kv::redis
