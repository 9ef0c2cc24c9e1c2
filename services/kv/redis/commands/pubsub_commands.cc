// The commands that publish messages, or count their receivers.

#include <string>
#include <utility>

#include "absl/strings/match.h"
#include "services/kv/redis/commands/command.h"
#include "services/kv/redis/commands/environment.h"

namespace lamppost::kv::redis {
namespace {

// Replies with the present number of subscribers, although they get the message only after the job's commit.
template <Topic kTopic>
void Publish(const Call& call) {
  constexpr size_t kBytesForAPublication = 128;
  if (call.request[1].size() > kPatternBytesMax) return call.reply.Error(ChannelTooLong());
  Publication publication = {kTopic, call.request[1], call.request[2]};
  call.transaction.AddMemory(kBytesForAPublication + publication.channel.size() + publication.payload.size());
  call.reply.Integer(static_cast<int64_t>(call.environment().subscriptions.CountReceivers(publication)));
  call.context.publications.push_back(std::move(publication));
}

void PubSub(const Call& call) {
  const Request& request = call.request;
  const Subscriptions& subscriptions = call.environment().subscriptions;
  const Topic topic = absl::StartsWithIgnoreCase(request[1], "shard") ? Topic::kShard : Topic::kChannel;
  Subcommand subcommand(request);
  if (subcommand.Is("numpat", 2))
    return call.reply.Integer(static_cast<int64_t>(subscriptions.CountNames(Topic::kPattern)));
  if (subcommand.Is("numsub", -2) || subcommand.Is("shardnumsub", -2)) {
    call.reply.Array(2 * (request.size() - 2));
    for (size_t i = 2; i < request.size() && call.transaction.status().ok(); ++i) {
      call.transaction.NoteProgress(1 + request[i].size() / Transaction::kBytesInAStep);
      call.reply.Bulk(request[i]);
      call.reply.Integer(static_cast<int64_t>(subscriptions.CountSubscribers(topic, request[i])));
    }
    return;
  }
  const int arity = request.size() == 2 ? 2 : 3;
  if (!subcommand.Is("channels", arity) && !subcommand.Is("shardchannels", arity))
    return subcommand.Reject(&call.reply);
  if (!CheckPattern(call, request.back())) return;
  NameFilter filter(call, arity == 2 ? "*" : request[2]);
  std::string names;
  size_t count = 0;
  subscriptions.VisitNames(topic, [&](absl::string_view name) {
    call.transaction.NoteProgress(1);
    if (filter.Matches(name)) {
      Reply(&names, Resp::k2).Bulk(name);
      call.Keep(name);
      ++count;
    }
    return call.transaction.status().ok();
  });
  call.reply.Array(count, names);
}

}  // namespace

absl::Span<const Command> PubSubCommands() {
  using enum Command::Flags;
  static constexpr Command kCommands[] = {
      {"publish", 3, kWrites | kPubSub, {}, Publish<Topic::kChannel>},
      {"spublish", 3, kWrites | kPubSub, {}, Publish<Topic::kShard>},
      {"pubsub",
       -2,
       kReads | kPubSub | kLoading,
       {},
       PubSub,
       "channels:-2 numpat:2 numsub:-2 shardchannels:-2 shardnumsub:-2"},
  };
  return kCommands;
}

}  // namespace lamppost::kv::redis
