// XINFO, which describes a stream, its consumer groups and their consumers.

#include <utility>
#include <vector>

#include "services/kv/core/value/element.h"
#include "services/kv/redis/commands/consumer_group.h"

namespace lamppost::kv::redis {
namespace {

// Begins a pair of a map. The caller appends the value.
Reply& Named(const Call& call, absl::string_view name) {
  call.reply.Bulk(name);
  return call.reply;
}

void ReplyNumber(const Call& call, absl::string_view name, std::optional<uint64_t> number) {
  number ? Named(call, name).Integer(static_cast<int64_t>(*number)) : Named(call, name).Null();
}

void DescribePosition(const Call& call, const ConsumerGroup& group) {
  Named(call, "last-delivered-id").Bulk(StreamIdText(group.last_id()));
  ReplyNumber(call, "entries-read", group.entries_read());
  ReplyNumber(call, "lag", group.Lag());
}

// Shows the pending entries of the group or of one consumer.
void DescribePending(const Call& call, const ConsumerGroup& group, const std::optional<std::string>& consumer,
                     uint64_t count) {
  ReplyNumber(call, "pel-count", group.CountPending(consumer));
  const std::vector<PendingEntry> entries = group.ReadPending({consumer}, count);
  Named(call, "pending").Array(entries.size());
  for (const PendingEntry& entry : entries) {
    call.reply.Array(consumer ? 3 : 4);
    call.reply.Bulk(StreamIdText(entry.id));
    if (!consumer) call.reply.Bulk(entry.consumer);
    call.reply.Integer(static_cast<int64_t>(entry.delivered_unix_ms));
    call.reply.Integer(static_cast<int64_t>(entry.deliveries));
  }
}

void DescribeWholeGroup(const Call& call, const ConsumerGroup& group, uint64_t count) {
  call.reply.Map(7);
  Named(call, "name").Bulk(group.name());
  DescribePosition(call, group);
  DescribePending(call, group, std::nullopt, count);
  const std::map<std::string, uint64_t> consumers = group.Consumers();
  Named(call, "consumers").Array(consumers.size());
  for (const auto& [consumer, seen_unix_ms] : consumers) {
    call.reply.Map(4);
    Named(call, "name").Bulk(consumer);
    ReplyNumber(call, "seen-time", seen_unix_ms);
    DescribePending(call, group, consumer, count);
  }
}

// count: of the entries to show for FULL; unset without that option.
void DescribeStream(const Call& call, Collection* stream, std::optional<uint64_t> count) {
  const StreamEntries first = ReadEntries(call, *stream, 0, kIdMax, Direction::kForward, count.value_or(1));
  const uint64_t blocks = (stream->size() + kBlockEntries - 1) / kBlockEntries;
  call.reply.Map(count ? 9 : 10);
  ReplyNumber(call, "length", stream->size());
  ReplyNumber(call, "radix-tree-keys", blocks);
  ReplyNumber(call, "radix-tree-nodes", blocks + 1);
  Named(call, "last-generated-id").Bulk(StreamIdText(stream->stream().last_id));
  Named(call, "max-deleted-entry-id").Bulk(StreamIdText(stream->stream().max_deleted_id));
  ReplyNumber(call, "entries-added", stream->stream().entries_added);
  Named(call, "recorded-first-entry-id").Bulk(StreamIdText(first.empty() ? 0 : first[0].id));
  if (count) {
    Named(call, "entries");
    ReplyEntries(call, first);
    const std::vector<ConsumerGroup> groups = ConsumerGroup::All(call, stream);
    Named(call, "groups").Array(groups.size());
    for (const ConsumerGroup& group : groups) DescribeWholeGroup(call, group, *count);
    return;
  }
  ReplyNumber(call, "groups", ConsumerGroup::Count(*stream));
  const StreamEntries last = ReadEntries(call, *stream, 0, kIdMax, Direction::kBackward, 1);
  for (const auto& [name, entries] : {std::pair("first-entry", &first), std::pair("last-entry", &last)}) {
    Named(call, name);
    entries->empty() ? call.reply.Null() : ReplyEntry(call, entries->front());
  }
}

void XInfoStream(const Call& call, Collection* stream) {
  constexpr int64_t kDefaultCount = 10;
  const size_t words = call.request.size();
  if (words == 3) return DescribeStream(call, stream, std::nullopt);
  if (!call.Is(3, "full") || (words != 4 && (words != 6 || !call.Is(4, "count"))))
    return static_cast<void>(RefuseOptions(call));
  if (const std::optional<int64_t> count = words == 6 ? call.Integer(5) : kDefaultCount)
    DescribeStream(call, stream, *count < 0 ? kDefaultCount : *count);
}

void XInfoGroups(const Call& call, Collection* stream) {
  const std::vector<ConsumerGroup> groups = ConsumerGroup::All(call, stream);
  call.reply.Array(groups.size());
  for (const ConsumerGroup& group : groups) {
    call.reply.Map(6);
    Named(call, "name").Bulk(group.name());
    ReplyNumber(call, "consumers", group.Consumers().size());
    ReplyNumber(call, "pending", group.CountPending());
    DescribePosition(call, group);
  }
}

void XInfoConsumers(const Call& call, Collection* stream) {
  const std::optional<ConsumerGroup> group = ConsumerGroup::Find(call, stream, call.request[3]);
  if (!group) return call.reply.Error(NoSuchGroup(call));
  const std::map<std::string, uint64_t> consumers = group->Consumers();
  call.reply.Array(consumers.size());
  for (const auto& [consumer, seen_unix_ms] : consumers) {
    call.reply.Map(3);
    Named(call, "name").Bulk(consumer);
    ReplyNumber(call, "pending", group->CountPending(consumer));
    Named(call, "idle").Integer(IdleMs(call, seen_unix_ms));
  }
}

}  // namespace

void XInfo(const Call& call) {
  Subcommand subcommand(call.request);
  if (subcommand.Is("help", 2))
    return ReplyUsage(call, {"STREAM key [FULL [COUNT count]]", "GROUPS key", "CONSUMERS key group"});
  const auto describe = subcommand.Is("stream", -3)     ? XInfoStream
                        : subcommand.Is("groups", 3)    ? XInfoGroups
                        : subcommand.Is("consumers", 4) ? XInfoConsumers
                                                        : nullptr;
  if (describe == nullptr) return subcommand.Reject(&call.reply);
  Collection* const stream = Open(call, 2, kStream);
  if (stream == nullptr) return;
  if (!stream->Exists()) return call.reply.Error("ERR no such key");
  describe(call, stream);
}

}  // namespace lamppost::kv::redis
