// The commands on streams and their entries. group_commands.cc has those on consumer groups.

#include <algorithm>
#include <utility>
#include <vector>

#include "absl/numeric/int128.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/strip.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/redis/commands/stream_command.h"
#include "services/kv/redis/protocol/stream_entry.h"

namespace lamppost::kv::redis {
namespace {

using Element = Collection::Element;

constexpr uint64_t kBlockBytes = 4096;  // See kBlockEntries.

// The options of XADD and XTRIM.
struct StreamOptions {
  std::optional<uint64_t> size_max;
  std::optional<StreamId> min_id;
  bool is_approximate = false;
  std::optional<uint64_t> limit;  // Of the removed entries. 0: none.
  bool creates = true;
  size_t id_index = 0;         // Of XADD's id. The remaining fields describe it.
  std::optional<StreamId> id;  // Unset: "*".
  bool has_sequence = false;   // Otherwise the node chooses the id, and `id` is the least one.

  bool Trims() const { return size_max || min_id; }
};

// Returns a number that is not negative. Otherwise replies with an error that names the preceding option.
std::optional<uint64_t> ParseAmount(const Call& call, size_t index, absl::string_view option) {
  if (!call.Integer(index)) return std::nullopt;
  return ParseAtLeast(call, index, 0, absl::StrCat("ERR The ", option, " argument must be >= 0."));
}

// Returns nothing after a reply with an error.
std::optional<StreamOptions> ParseStreamOptions(const Call& call, bool is_xadd) {
  const auto fail = [&](absl::string_view why) {
    call.reply.Error(absl::StrCat(kSyntaxError, why.empty() ? "" : ", ", why));
    return std::nullopt;
  };
  StreamOptions options;
  size_t& i = options.id_index;
  for (i = 2; i < call.request.size(); ++i) {
    const size_t following = call.request.size() - 1 - i;
    if (const bool is_by_size = call.Is(i, "maxlen"); (is_by_size || call.Is(i, "minid")) && following > 0) {
      if (options.Trims()) return fail("MAXLEN and MINID options at the same time are not compatible");
      options.is_approximate = following > 1 && call.Is(i + 1, "~");
      i += options.is_approximate || (following > 1 && call.Is(i + 1, "=")) ? 2 : 1;
      if (is_by_size) options.size_max = ParseAmount(call, i, "MAXLEN");
      if (!is_by_size) options.min_id = ParseId(call, call.request[i]);
      if (!options.Trims()) return std::nullopt;
    } else if (call.Is(i, "limit") && following > 0) {
      options.limit = ParseAmount(call, ++i, "LIMIT");
      if (!options.limit) return std::nullopt;
    } else if (!is_xadd) {
      return fail("");
    } else if (call.Is(i, "nomkstream")) {
      options.creates = false;
    } else {
      absl::string_view text = call.request[i];
      if (text == "*") break;
      options.has_sequence = text.find('-') + 2 != text.size() || !absl::ConsumeSuffix(&text, "-*");
      options.id = ParseId(call, text);
      if (!options.id) return std::nullopt;
      break;
    }
  }
  if (options.limit.value_or(0) > 0 && !options.Trims())
    return fail("LIMIT cannot be used without specifying a trimming strategy");
  if (!is_xadd && !options.Trims()) return fail("XTRIM must be called with a trimming strategy");
  if (options.limit && !options.is_approximate)
    return fail("LIMIT cannot be used without the special ~ option");
  return options;
}

// Returns how many entries with these fields and values fill a block of Redis. A node stores no blocks, and
// measuring them would slow each XADD. So one entry stands for all.
//
// Redis stores the fields once for each block, and counts them again when it checks whether an entry fits.
template <typename Words>
uint64_t EntriesInABlock(const Words& words) {
  constexpr uint64_t kHeaderBytes = 8;  // Of a block, and of an entry.
  constexpr uint64_t kBytesForAValue = 3;
  uint64_t shared_bytes = kHeaderBytes;
  uint64_t entry_bytes = kHeaderBytes;
  for (size_t i = 0; i + 1 < words.size(); i += 2) {
    shared_bytes += 2 * words[i].size();
    entry_bytes += kBytesForAValue + words[i + 1].size();
  }
  const uint64_t free_bytes = kBlockBytes - std::min(shared_bytes, kBlockBytes);
  return std::clamp<uint64_t>(free_bytes / entry_bytes, 1, kBlockEntries);
}

// Returns the number of removed entries. As in Redis, "~" removes only whole blocks, or the entire stream.
int64_t TrimStream(const Call& call, Collection* stream, const StreamOptions& options,
                   uint64_t block_entries) {
  constexpr uint64_t kDefaultLimit = 100 * kBlockEntries;
  const uint64_t removed_before = std::max(stream->stream().entries_added, stream->size()) - stream->size();
  const auto in_blocks = [&](uint64_t count) {
    if (!options.is_approximate || count == stream->size()) return count;
    return count - std::min(count, (removed_before + count) % block_entries);
  };
  uint64_t count = stream->size() - std::min(stream->size(), options.size_max.value_or(0));
  if (options.is_approximate && options.limit != 0)
    count = std::min(count, options.limit.value_or(kDefaultLimit));
  std::vector<std::string> names;
  count = in_blocks(count);
  if (count == 0) return 0;
  stream->Walk(Order::kNatural, EntryRange(0, kIdMax), Direction::kForward, [&](const Element& element) {
    if (options.min_id && StreamIdOf(element.name()) >= *options.min_id) return false;
    call.Keep(names.emplace_back(element.name()));
    return names.size() < count;
  });
  names.resize(in_blocks(names.size()));
  for (const std::string& name : names) stream->Remove(name);
  return std::ssize(names);
}

// Returns the next id from `least` on that no other member generates: its sequence number, divided by the
// number of members, leaves this node's rank.
StreamId OwnId(const Transaction& transaction, StreamId least) {
  const uint64_t members = transaction.member_count();
  return least + (transaction.writer_rank() + members - absl::Uint128Low64(least) % members) % members;
}

void XAdd(const Call& call) {
  const std::optional<StreamOptions> options = ParseStreamOptions(call, /*is_xadd=*/true);
  if (!options) return;
  const size_t words = call.request.size() - options->id_index;
  if (words < 3 || words % 2 == 0) return call.reply.Error(WrongArity("xadd"));
  if (options->has_sequence && options->id == 0)
    return call.reply.Error("ERR The ID specified in XADD must be greater than 0-0");
  Collection* const stream = Open(call, 1, kStream);
  if (stream == nullptr) return;
  if (!options->creates && !stream->Exists()) return call.reply.Null();
  StreamState state = stream->stream();
  if (state.last_id == kIdMax)
    return call.reply.Error("ERR The stream has exhausted the last possible ID, unable to add more items");
  const StreamId least = options->id.value_or(absl::MakeUint128(call.transaction.now_unix_ms(), 0));
  const StreamId id =
      options->has_sequence ? least : OwnId(call.transaction, std::max(least, state.last_id + 1));
  if (id <= state.last_id || (options->id && absl::Uint128High64(id) != absl::Uint128High64(least)))
    return call.reply.Error(
        "ERR The ID specified in XADD is equal or smaller than the target stream top item");
  state.last_id = id;
  ++state.entries_added;
  stream->SetStream(state);
  const auto fields = absl::MakeConstSpan(call.request).subspan(options->id_index + 1);
  stream->Put(StreamEntryName(id), {Value::Kind::kData, EncodeStreamEntry(fields)});
  if (options->Trims()) TrimStream(call, stream, *options, EntriesInABlock(fields));
  call.reply.Bulk(StreamIdText(id));
}

void XTrim(const Call& call) {
  const std::optional<StreamOptions> options = ParseStreamOptions(call, /*is_xadd=*/false);
  if (!options) return;
  Collection* const stream = Open(call, 1, kStream);
  if (stream == nullptr) return;
  const StreamEntries oldest = ReadEntries(call, *stream, 0, kIdMax, Direction::kForward, 1);
  if (oldest.empty()) return call.reply.Integer(0);
  call.reply.Integer(
      TrimStream(call, stream, *options, EntriesInABlock(DecodeStreamEntry(*oldest[0].bytes))));
}

void XDel(const Call& call, Collection* stream) {
  if (!stream->Exists()) return call.reply.Integer(0);
  const std::optional<std::vector<StreamId>> ids = ParseIds(call, 2);
  if (!ids) return;
  StreamState state = stream->stream();
  int64_t removed = 0;
  for (const StreamId id : *ids) {
    if (!stream->Remove(StreamEntryName(id))) continue;
    ++removed;
    state.max_deleted_id = std::max(state.max_deleted_id, id);
    stream->SetStream(state);
  }
  call.reply.Integer(removed);
}

template <Direction kDirection>
void XRange(const Call& call) {
  constexpr bool kIsForward = kDirection == Direction::kForward;
  const std::optional<StreamId> first =
      ParseIdBound(call, call.request[kIsForward ? 2 : 3], /*is_last=*/false);
  if (!first) return;
  const std::optional<StreamId> last = ParseIdBound(call, call.request[kIsForward ? 3 : 2], /*is_last=*/true);
  if (!last) return;
  std::optional<int64_t> count;
  for (size_t i = 4; i < call.request.size(); i += 2) {
    if (!call.Is(i, "count") || i + 1 == call.request.size()) return call.reply.Error(kSyntaxError);
    count = call.Integer(i + 1);
    if (!count) return;
  }
  const Collection* const stream = Open(call, 1, kStream);
  if (stream == nullptr) return;
  if (stream->Exists() && count && *count <= 0) return call.reply.NullArray();
  ReplyEntries(call, ReadEntries(call, *stream, *first, *last, kDirection, count.value_or(0)));
}

// Replaces "$" in the request, so that a retry reads the entries after the first run. A retry skips keys of
// other types.
void XRead(const Call& call) {
  const std::optional<StreamRead> options = ParseStreamRead(call, /*is_of_group=*/false);
  if (!options) return;
  const KeyArguments keys = options->keys;
  ReadResults results;
  for (size_t i = keys.first; i < keys.first + keys.count; ++i) {
    if (call.IsRetry() && !HasGrown(call, i, kStream)) continue;
    const Collection* const stream = Open(call, i, kStream);
    if (stream == nullptr) return;
    std::string& text = call.request[i + keys.count];
    if (!call.transaction.status().ok()) return;  // The last id is unknown, and the command may run again.
    if (text == "$" && call.block == nullptr) continue;
    if (text == "$") text = StreamIdText(stream->stream().last_id);
    if (text == ">") {
      return call.reply.Error(
          "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> "
          "option.");
    }
    const std::optional<StreamId> id = ParseId(call, text);
    if (!id) return;
    if (*id >= stream->stream().last_id) continue;
    StreamEntries entries = ReadEntries(call, *stream, *id + 1, kIdMax, Direction::kForward, options->count);
    if (!entries.empty()) results.emplace_back(i, std::move(entries));
  }
  FinishRead(call, *options, results);
}

// The options of XSETID.
struct StreamCounters {
  std::optional<int64_t> entries_added;
  StreamId max_deleted_id = 0;  // 0: it stays.
};

// Returns nothing after a reply with an error.
std::optional<StreamCounters> ParseStreamCounters(const Call& call, StreamId last_id) {
  StreamCounters counters;
  for (size_t i = 3; i < call.request.size(); i += 2) {
    const bool has_value = i + 1 < call.request.size();
    if (call.Is(i, "entriesadded") && has_value) {
      counters.entries_added = call.Integer(i + 1);
      if (!counters.entries_added) return std::nullopt;
      if (*counters.entries_added < 0) return Refuse(call, "ERR entries_added must be positive");
    } else if (call.Is(i, "maxdeletedid") && has_value) {
      const std::optional<StreamId> id = ParseId(call, call.request[i + 1]);
      if (!id) return std::nullopt;
      if (last_id < *id)
        return Refuse(call,
                      "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id");
      counters.max_deleted_id = *id;
    } else {
      return Refuse(call, kSyntaxError);
    }
  }
  return counters;
}

void XSetId(const Call& call) {
  const std::optional<StreamId> last_id = ParseId(call, call.request[2]);
  if (!last_id) return;
  const std::optional<StreamCounters> counters = ParseStreamCounters(call, *last_id);
  if (!counters) return;
  Collection* const stream = Open(call, 1, kStream);
  if (stream == nullptr) return;
  if (!stream->Exists()) return call.reply.Error("ERR no such key");
  if (*last_id < EndId(*stream, Direction::kBackward))
    return call.reply.Error("ERR The ID specified in XSETID is smaller than the target stream top item");
  if (counters->entries_added && std::cmp_less(*counters->entries_added, stream->size()))
    return call.reply.Error(
        "ERR The entries_added specified in XSETID is smaller than the target stream length");
  StreamState state = stream->stream();
  state.last_id = *last_id;
  if (counters->entries_added) state.entries_added = *counters->entries_added;
  if (counters->max_deleted_id != 0) state.max_deleted_id = counters->max_deleted_id;
  stream->SetStream(state);
  call.reply.Ok();
}

}  // namespace

absl::Span<const Command> StreamCommands() {
  using enum Command::Flags;
  static constexpr Command kCommands[] = {
      {"xadd", -5, kWrites | kAdds, kOneKey, XAdd},
      {"xtrim", -4, kWrites, kOneKey, XTrim},
      {"xdel", -3, kWrites, kOneKey, On<kStream, XDel>},
      {"xlen", 2, kReads, kOneKey, On<kStream, ReplySize>},
      {"xrange", -4, kReads, kOneKey, XRange<Direction::kForward>},
      {"xrevrange", -4, kReads, kOneKey, XRange<Direction::kBackward>},
      {"xread", -4, kReads | kBlocks | kMovableKeys, {}, XRead},
      {"xsetid", -3, kWrites | kAdds, kOneKey, XSetId},
      {"xinfo", -2, kReads, {2, 2, 1}, XInfo, "stream:-3 groups:3 consumers:4 help:2"},
  };
  return kCommands;
}

}  // namespace lamppost::kv::redis
