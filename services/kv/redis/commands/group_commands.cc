// The commands on the consumer groups of streams.

#include <algorithm>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "services/kv/core/value/element.h"
#include "services/kv/redis/commands/consumer_group.h"

namespace lamppost::kv::redis {
namespace {

// As in Redis, a name ends at its first NUL.
std::string NoSuchKeyOrGroup(const std::string& key, const std::string& group) {
  return absl::StrCat("NOGROUP No such key '", key.c_str(), "' or consumer group '", group.c_str(), "'");
}

// Returns the group that the first two arguments name. Otherwise replies with an error.
std::optional<ConsumerGroup> OpenGroup(const Call& call) {
  Collection* const stream = Open(call, 1, kStream);
  if (stream == nullptr) return std::nullopt;
  std::optional<ConsumerGroup> group = ConsumerGroup::Find(call, stream, call.request[2]);
  if (!group) call.reply.Error(NoSuchKeyOrGroup(call.request[1], call.request[2]));
  return group;
}

// ---- XGROUP

// The options of CREATE and SETID.
struct GroupOptions {
  bool creates_stream = false;
  std::optional<uint64_t> entries_read;
};

std::optional<GroupOptions> ParseGroupOptions(const Call& call) {
  GroupOptions options;
  for (size_t i = 5; i < call.request.size(); ++i) {
    if (call.Is(1, "create") && call.Is(i, "mkstream")) {
      options.creates_stream = true;
    } else if (call.Is(i, "entriesread") && i + 1 < call.request.size()) {
      const std::optional<int64_t> count = call.Integer(++i);
      if (!count) return std::nullopt;
      if (*count < -1) return Refuse(call, "ERR value for ENTRIESREAD must be positive or -1");
      options.entries_read = *count < 0 ? std::nullopt : std::make_optional<uint64_t>(*count);
    } else {
      return RefuseOptions(call);
    }
  }
  return options;
}

void CreateGroup(const Call& call, Collection* stream, const GroupOptions& options) {
  if (call.request.size() > 8) return static_cast<void>(RefuseOptions(call));
  const std::string& text = call.request[4];
  const std::optional<StreamId> id = text == "$" ? stream->stream().last_id : ParseId(call, text);
  if (!id) return;
  if (ConsumerGroup::Find(call, stream, call.request[3]))
    return call.reply.Error("BUSYGROUP Consumer Group name already exists");
  ConsumerGroup::Create(call, stream, call.request[3], *id, options.entries_read);
  call.reply.Ok();
}

void MoveGroup(const Call& call, ConsumerGroup* group, const GroupOptions& options) {
  if (call.request.size() > 7) return static_cast<void>(RefuseOptions(call));
  const std::string& text = call.request[4];
  const std::optional<StreamId> id = text == "$"   ? group->stream().stream().last_id
                                     : text == "-" ? StreamId(0)
                                     : text == "+" ? kIdMax
                                                   : ParseId(call, text);
  if (!id) return;
  group->MoveTo(*id, options.entries_read);
  call.reply.Ok();
}

void CreateConsumer(const Call& call, ConsumerGroup* group) {
  const std::string& consumer = call.request[4];
  const bool exists = group->SeenUnixMs(consumer) || group->CountPending(consumer) > 0;
  if (!exists) group->NoteSeen(consumer);
  call.reply.Integer(exists ? 0 : 1);
}

void XGroup(const Call& call) {
  Subcommand subcommand(call.request);
  if (subcommand.Is("help", 2)) {
    return ReplyUsage(call, {"CREATE key group id|$ [MKSTREAM] [ENTRIESREAD count]",
                             "SETID key group id|$ [ENTRIESREAD count]", "DESTROY key group",
                             "CREATECONSUMER key group consumer", "DELCONSUMER key group consumer"});
  }
  if (!subcommand.Is("create", -5) && !subcommand.Is("setid", -5) && !subcommand.Is("destroy", 4) &&
      !subcommand.Is("createconsumer", 5) && !subcommand.Is("delconsumer", 5))
    return subcommand.Reject(&call.reply);
  const std::optional<GroupOptions> options = ParseGroupOptions(call);
  if (!options) return;
  Collection* const stream = Open(call, 2, kStream);
  if (stream == nullptr) return;
  if (!stream->Exists() && !options->creates_stream) {
    return call.reply.Error(
        "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the "
        "MKSTREAM option to create an empty stream automatically.");
  }
  if (call.Is(1, "create")) return CreateGroup(call, stream, *options);
  std::optional<ConsumerGroup> group = ConsumerGroup::Find(call, stream, call.request[3]);
  if (call.Is(1, "destroy")) {
    if (group) group->Destroy();
    return call.reply.Integer(group ? 1 : 0);
  }
  if (!group) return call.reply.Error(NoSuchGroup(call));
  if (call.Is(1, "setid")) return MoveGroup(call, &*group, *options);
  if (call.Is(1, "createconsumer")) return CreateConsumer(call, &*group);
  call.reply.Integer(static_cast<int64_t>(group->RemoveConsumer(call.request[4])));
}

// ---- XREADGROUP and XACK

// One stream of an XREADGROUP.
struct GroupSource {
  size_t key_index;
  Collection* stream;
  StreamId after;  // The consumer reads its pending entries behind this id. kIdMax: it reads new entries.
};

// Checks all streams before the command changes any. A retry skips those that have not changed.
std::optional<std::vector<GroupSource>> FindGroupSources(const Call& call, const StreamRead& read) {
  const std::string& name = call.request[read.group_index];
  std::vector<GroupSource> sources;
  for (size_t i = read.keys.first; i < read.keys.first + read.keys.count; ++i) {
    if (call.IsRetry() && !call.block->may_have_grown(call.Key(i), kStream)) continue;
    if (call.IsRetry() && call.transaction.KindOf(call.Key(i)) != kStream)
      return Refuse(call, "UNBLOCKED the stream key no longer exists");
    Collection* const stream = Open(call, i, kStream);
    if (stream == nullptr) return std::nullopt;
    if (!ConsumerGroup::Find(call, stream, name)) {
      return Refuse(call, call.IsRetry()
                              ? "NOGROUP the consumer group this client was blocked on no longer exists"
                              : NoSuchKeyOrGroup(call.request[i], name) + " in XREADGROUP with GROUP option");
    }
    const std::string& text = call.request[i + read.keys.count];
    if (text == "$") {
      return Refuse(
          call,
          "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of "
          "this consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID "
          "would just return an empty result set.");
    }
    const std::optional<StreamId> after = text == ">" ? kIdMax : ParseId(call, text);
    if (!after) return std::nullopt;
    sources.push_back({i, stream, *after});
  }
  return sources;
}

// The limits of the entries that one stream contributes to a reply. The last entry may exceed the bytes.
struct Portion {
  uint64_t count;
  uint64_t bytes;
};

// Suppose that a consumer gives no COUNT, and finds a large backlog. If its command exceeded a limit, so
// would each retry. So it gets a part that fits well.
Portion PortionOf(const Call& call, const StreamRead& read) {
  constexpr uint64_t kMemoryBytesForAnEntry = 16 << 10;
  if (read.count != 0) return {read.count, UINT64_MAX};
  const uint64_t streams = read.keys.count;
  return {1 + call.transaction.memory_bytes_max() / kMemoryBytesForAnEntry / streams,
          call.reply.bytes_max() / 4 / streams};
}

// As in Redis 7.0, a poll that finds nothing leaves no trace.
StreamEntries DeliverNew(const Call& call, const StreamRead& read, ConsumerGroup* group) {
  const std::string& consumer = call.request[read.group_index + 1];
  const Portion portion = PortionOf(call, read);
  StreamEntries entries = group->TakeNext(portion.count, portion.bytes);
  if (!entries.empty()) group->NoteSeen(consumer);
  if (!read.needs_ack) return entries;
  for (const StreamEntry& entry : entries)
    group->PutPending({entry.id, consumer, call.transaction.now_unix_ms(), /*deliveries=*/1});
  return entries;
}

// Some clients look for their pending entries before each poll. If there are none, that rarely writes.
StreamEntries DeliverAgain(const Call& call, const StreamRead& read, StreamId after, ConsumerGroup* group) {
  constexpr int64_t kSeenPrecisionMs = 1000;
  const std::string& consumer = call.request[read.group_index + 1];
  const Portion portion = PortionOf(call, read);
  StreamEntries entries;
  uint64_t bytes = 0;
  for (const PendingEntry& pending : group->ReadPending({consumer, after + 1}, portion.count)) {
    const StreamEntry& entry = entries.emplace_back(FindEntry(call, group->stream(), pending.id));
    if (!entry.bytes) continue;
    group->PutPending({pending.id, consumer, call.transaction.now_unix_ms(), pending.deliveries + 1});
    bytes += entry.bytes->size();
    if (bytes >= portion.bytes) break;
  }
  const std::optional<uint64_t> seen_unix_ms = group->SeenUnixMs(consumer);
  if (!entries.empty() || !seen_unix_ms || IdleMs(call, *seen_unix_ms) >= kSeenPrecisionMs)
    group->NoteSeen(consumer);
  return entries;
}

void XReadGroup(const Call& call) {
  const std::optional<StreamRead> read = ParseStreamRead(call, /*is_of_group=*/true);
  if (!read) return;
  const std::optional<std::vector<GroupSource>> sources = FindGroupSources(call, *read);
  if (!sources) return;
  ReadResults results;
  for (const auto& [key_index, stream, after] : *sources) {
    // The request can name a stream twice, so its group may have moved.
    std::optional<ConsumerGroup> group = ConsumerGroup::Find(call, stream, call.request[read->group_index]);
    if (!group) return;  // The transaction has failed.
    if (after != kIdMax) {
      results.emplace_back(key_index, DeliverAgain(call, *read, after, &*group));
    } else if (StreamEntries entries = DeliverNew(call, *read, &*group); !entries.empty()) {
      results.emplace_back(key_index, std::move(entries));
    }
  }
  FinishRead(call, *read, results);
}

// Only removes elements, so a full disk allows it.
void XAck(const Call& call, Collection* stream) {
  std::optional<ConsumerGroup> group = ConsumerGroup::Find(call, stream, call.request[2]);
  if (!group) return call.reply.Integer(0);
  if (const std::optional<std::vector<StreamId>> ids = ParseIds(call, 3))
    call.reply.Integer(std::ranges::count_if(*ids, [&](StreamId id) { return group->RemovePending(id); }));
}

// ---- XPENDING

void SummarizePending(const Call& call, const ConsumerGroup& group) {
  const uint64_t count = group.CountPending();
  call.reply.Array(4);
  call.reply.Integer(static_cast<int64_t>(count));
  for (const Direction direction : {Direction::kForward, Direction::kBackward}) {
    const std::vector<PendingEntry> end = group.ReadPending({}, 1, direction);
    end.empty() ? call.reply.Null() : call.reply.Bulk(StreamIdText(end[0].id));
  }
  if (count == 0) return call.reply.NullArray();
  std::vector<std::pair<std::string, uint64_t>> shares;
  for (const auto& [consumer, seen_unix_ms] : group.Consumers()) {
    if (const uint64_t share = group.CountPending(consumer); share > 0) shares.emplace_back(consumer, share);
  }
  call.reply.Array(shares.size());
  for (const auto& [consumer, share] : shares) {
    call.reply.Array(2);
    call.reply.Bulk(consumer);
    call.reply.Bulk(absl::StrCat(share));
  }
}

void ListPending(const Call& call) {
  const size_t words = call.request.size();
  const bool has_idle = call.Is(3, "idle");
  const std::optional<int64_t> idle_ms_min = has_idle ? call.Integer(4) : 0;
  if (!idle_ms_min) return;
  if (has_idle && words < 8) return call.reply.Error(kSyntaxError);
  const size_t range = has_idle ? 5 : 3;
  const std::optional<int64_t> count = call.Integer(range + 2);
  if (!count) return;
  const std::optional<StreamId> first = ParseIdBound(call, call.request[range], /*is_last=*/false);
  if (!first) return;
  const std::optional<StreamId> last = ParseIdBound(call, call.request[range + 1], /*is_last=*/true);
  if (!last) return;
  const std::optional<ConsumerGroup> group = OpenGroup(call);
  if (!group) return;
  if (*count <= 0) return call.reply.Array(0);
  ConsumerGroup::Filter filter{std::nullopt, *first, *last, *idle_ms_min};
  if (range + 3 < words) filter.consumer = call.request[range + 3];
  const std::vector<PendingEntry> entries = group->ReadPending(filter, *count);
  call.reply.Array(entries.size());
  for (const PendingEntry& entry : entries) {
    call.reply.Array(4);
    call.reply.Bulk(StreamIdText(entry.id));
    call.reply.Bulk(entry.consumer);
    call.reply.Integer(IdleMs(call, entry.delivered_unix_ms));
    call.reply.Integer(static_cast<int64_t>(entry.deliveries));
  }
}

void XPending(const Call& call) {
  const size_t words = call.request.size();
  if (words >= 6 && words <= 9) return ListPending(call);
  if (words != 3) return call.reply.Error(kSyntaxError);
  if (const std::optional<ConsumerGroup> group = OpenGroup(call)) SummarizePending(call, *group);
}

// ---- XCLAIM and XAUTOCLAIM

struct ClaimOptions {
  int64_t idle_ms_min = 0;
  uint64_t delivered_unix_ms = 0;
  std::optional<uint64_t> deliveries = {};  // Unset: the claim is a delivery, unless it only returns ids.
  bool is_only_ids = false;
  bool is_forced = false;  // It also takes entries that are not pending.
  StreamId last_id = 0;    // The group moves at least to this id.
};

std::optional<int64_t> ParseClaimNumber(const Call& call, size_t index, absl::string_view what,
                                        absl::string_view command) {
  if (const std::optional<int64_t> number = ParseInteger(call.request[index])) return number;
  return Refuse(call, absl::StrCat("ERR Invalid ", what, " argument for ", command));
}

// Reads the options of XCLAIM from this index on. As in Redis, a time that cannot be true counts as now.
std::optional<ClaimOptions> ParseClaimOptions(const Call& call, size_t first, int64_t idle_ms_min) {
  const auto now_unix_ms = static_cast<int64_t>(call.transaction.now_unix_ms());
  const auto is_past = [&](int64_t ms) { return ms >= 0 && ms <= now_unix_ms; };
  ClaimOptions options{idle_ms_min, call.transaction.now_unix_ms()};
  for (size_t i = first; i < call.request.size(); ++i) {
    const auto takes_value = [&](absl::string_view name) {
      return call.Is(i, name) && i + 1 < call.request.size();
    };
    if (call.Is(i, "force")) {
      options.is_forced = true;
    } else if (call.Is(i, "justid")) {
      options.is_only_ids = true;
    } else if (const bool is_idle = takes_value("idle"); is_idle || takes_value("time")) {
      const std::optional<int64_t> ms =
          ParseClaimNumber(call, ++i, is_idle ? "IDLE option" : "TIME option", "XCLAIM");
      if (!ms) return std::nullopt;
      options.delivered_unix_ms = !is_past(*ms) ? now_unix_ms : is_idle ? now_unix_ms - *ms : *ms;
    } else if (takes_value("retrycount")) {
      const std::optional<int64_t> count = ParseClaimNumber(call, ++i, "RETRYCOUNT option", "XCLAIM");
      if (!count) return std::nullopt;
      options.deliveries = *count < 0 ? std::nullopt : std::make_optional<uint64_t>(*count);
    } else if (takes_value("lastid")) {
      const std::optional<StreamId> id = ParseId(call, call.request[++i]);
      if (!id) return std::nullopt;
      options.last_id = *id;
    } else {
      return Refuse(call, absl::StrCat("ERR Unrecognized XCLAIM option '", call.request[i].c_str(), "'"));
    }
  }
  return options;
}

// Gives a pending entry to the consumer that the third argument names.
void Claim(const Call& call, const ClaimOptions& options, const PendingEntry& entry, ConsumerGroup* group) {
  group->PutPending({entry.id, call.request[3], options.delivered_unix_ms,
                     options.deliveries.value_or(entry.deliveries + (options.is_only_ids ? 0 : 1))});
}

void ReplyIds(const Call& call, const std::vector<StreamId>& ids) {
  call.reply.Array(ids.size());
  for (const StreamId id : ids) call.reply.Bulk(StreamIdText(id));
}

void FinishClaims(const Call& call, const ClaimOptions& options, const std::vector<StreamId>& ids,
                  ConsumerGroup* group) {
  if (!ids.empty()) group->NoteSeen(call.request[3]);
  if (options.is_only_ids) return ReplyIds(call, ids);
  call.reply.Array(ids.size());
  for (const StreamId id : ids) ReplyEntry(call, FindEntry(call, group->stream(), id));
}

// As in Redis, both commands drop a pending entry if the stream no longer has it.
void XClaim(const Call& call) {
  std::optional<ConsumerGroup> group = OpenGroup(call);
  if (!group) return;
  const std::optional<int64_t> idle_ms_min = ParseClaimNumber(call, 4, "min-idle-time", "XCLAIM");
  if (!idle_ms_min) return;
  std::vector<StreamId> ids;
  for (size_t i = 5; i < call.request.size(); ++i) {
    const std::optional<StreamId> id = IdIn(call.request[i]);
    if (!id) break;
    ids.push_back(*id);
  }
  const std::optional<ClaimOptions> options = ParseClaimOptions(call, 5 + ids.size(), *idle_ms_min);
  if (!options) return;
  if (options->last_id > group->last_id()) group->MoveTo(options->last_id, group->entries_read());
  std::vector<StreamId> claimed;
  for (const StreamId id : ids) {
    const std::optional<PendingEntry> entry = group->FindPending(id);
    if (!group->stream().Contains(StreamEntryName(id))) {
      group->RemovePending(id);
    } else if (entry ? IdleMs(call, entry->delivered_unix_ms) >= *idle_ms_min : options->is_forced) {
      Claim(call, *options, entry.value_or(PendingEntry{id, "", 0, /*deliveries=*/1}), &*group);
      claimed.push_back(id);
    }
  }
  FinishClaims(call, *options, claimed, &*group);
}

// Claims or drops up to `count` entries from an id on, and looks at ten times as many at most.
void ClaimFrom(const Call& call, const ClaimOptions& options, StreamId first, uint64_t count,
               ConsumerGroup* group) {
  constexpr uint64_t kVisitsForAnEntry = 10;
  std::vector<PendingEntry> idle;
  std::vector<StreamId> deleted;
  StreamId next = 0;
  uint64_t visits = 0;
  group->WalkPending({.first = first}, [&](PendingEntry entry) {
    if (idle.size() + deleted.size() == count || visits++ == kVisitsForAnEntry * count) {
      next = entry.id;
      return false;
    }
    call.Keep(entry.consumer);
    if (!group->stream().Contains(StreamEntryName(entry.id))) {
      deleted.push_back(entry.id);
    } else if (IdleMs(call, entry.delivered_unix_ms) >= options.idle_ms_min) {
      idle.push_back(std::move(entry));
    }
    return true;
  });
  std::vector<StreamId> claimed;
  for (const PendingEntry& entry : idle) {
    Claim(call, options, entry, group);
    claimed.push_back(entry.id);
  }
  for (const StreamId id : deleted) group->RemovePending(id);
  call.reply.Array(3);
  call.reply.Bulk(StreamIdText(next));
  FinishClaims(call, options, claimed, group);
  ReplyIds(call, deleted);
}

void XAutoClaim(const Call& call) {
  constexpr int64_t kDefaultCount = 100;
  constexpr int64_t kCountMax = INT64_MAX / 16;
  const std::optional<int64_t> idle_ms_min = ParseClaimNumber(call, 4, "min-idle-time", "XAUTOCLAIM");
  if (!idle_ms_min) return;
  const std::optional<StreamId> first = ParseIdBound(call, call.request[5], /*is_last=*/false);
  if (!first) return;
  ClaimOptions options{*idle_ms_min, call.transaction.now_unix_ms()};
  int64_t count = kDefaultCount;
  for (size_t i = 6; i < call.request.size(); ++i) {
    if (call.Is(i, "count") && i + 1 < call.request.size()) {
      count = ParseInteger(call.request[++i]).value_or(0);
      if (count < 1 || count > kCountMax) return call.reply.Error("ERR COUNT must be > 0");
    } else if (call.Is(i, "justid")) {
      options.is_only_ids = true;
    } else {
      return call.reply.Error(kSyntaxError);
    }
  }
  if (std::optional<ConsumerGroup> group = OpenGroup(call)) ClaimFrom(call, options, *first, count, &*group);
}

}  // namespace

absl::Span<const Command> GroupCommands() {
  using enum Command::Flags;
  constexpr int kDelivers = kReads | kWrites | kTakes;
  static constexpr Command kCommands[] = {
      {"xgroup",
       -2,
       kWrites,
       {2, 2, 1},
       XGroup,
       "create:-5 setid:-5 destroy:4 createconsumer:5 delconsumer:5 help:2"},
      {"xreadgroup", -7, kDelivers | kBlocks | kMovableKeys, {}, XReadGroup},
      {"xack", -4, kWrites, kOneKey, On<kStream, XAck>},
      {"xpending", -3, kReads, kOneKey, XPending},
      {"xclaim", -6, kDelivers, kOneKey, XClaim},
      {"xautoclaim", -6, kDelivers, kOneKey, XAutoClaim},
  };
  return kCommands;
}

}  // namespace lamppost::kv::redis
