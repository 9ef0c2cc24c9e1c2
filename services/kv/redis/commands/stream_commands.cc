// The commands on streams, without consumer groups.

#include <algorithm>
#include <utility>
#include <vector>

#include "absl/numeric/int128.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/strip.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/redis/commands/collection_command.h"
#include "services/kv/redis/protocol/stream_entry.h"

namespace lamppost::kv::redis {
namespace {

using Element = Collection::Element;
using Id = absl::uint128;

constexpr Value::Kind kStream = Value::Kind::kStream;
constexpr Id kIdMax = absl::Uint128Max();
// Redis keeps a stream in blocks of at most this size, which some replies show.
constexpr uint64_t kBlockEntries = 100;
constexpr uint64_t kBlockBytes = 4096;

std::string IdText(Id id) {
  return absl::StrCat(absl::Uint128High64(id), "-", absl::Uint128Low64(id));
}

// Reads "MS-SEQUENCE" or "MS". Otherwise replies with an error.
std::optional<Id> ParseId(const Call& call, absl::string_view text, uint64_t sequence = 0) {
  constexpr size_t kBytesMax = 127;
  const size_t dash = text.find('-');
  uint64_t ms = 0;
  if (text.size() <= kBytesMax && absl::SimpleAtoi(text.substr(0, dash), &ms) &&
      (dash == text.npos || absl::SimpleAtoi(text.substr(dash + 1), &sequence)))
    return absl::MakeUint128(ms, sequence);
  call.reply.Error("ERR Invalid stream ID specified as stream command argument");
  return std::nullopt;
}

// Returns the first or the last id of a range.
std::optional<Id> ParseIdBound(const Call& call, absl::string_view text, bool is_last) {
  if (text == "-" || text == "+") return text == "-" ? 0 : kIdMax;
  const bool is_open = absl::ConsumePrefix(&text, "(");
  const std::optional<Id> id = ParseId(call, text, is_last ? UINT64_MAX : 0);
  if (!id || !is_open) return id;
  if (*id != (is_last ? 0 : kIdMax)) return is_last ? *id - 1 : *id + 1;
  call.reply.Error(absl::StrCat("ERR invalid ", is_last ? "end" : "start", " ID for the interval"));
  return std::nullopt;
}

struct StreamEntry {
  Id id;
  std::string bytes;
};
using StreamEntries = std::vector<StreamEntry>;

// A count of 0 is no limit.
StreamEntries ReadEntries(const Call& call, const Collection& stream, Id first, Id last, Direction direction,
                          uint64_t count) {
  StreamEntries entries;
  if (first > last) return entries;
  const KeyRange range = {StreamEntryName(first), StreamEntryName(last) + '\0'};
  stream.Walk(Order::kNatural, range, direction, [&](const Element& element) {
    std::string fields = element.value().bytes;
    call.Keep(fields);
    entries.push_back({StreamIdOf(element.name()), std::move(fields)});
    return entries.size() != count;
  });
  return entries;
}

void ReplyEntry(const Call& call, const StreamEntry& entry) {
  const std::vector<absl::string_view> words = DecodeStreamEntry(entry.bytes);
  call.reply.Array(2);
  call.reply.Bulk(IdText(entry.id));
  call.reply.Array(words.size());
  for (const absl::string_view word : words) call.reply.Bulk(word);
}

void ReplyEntries(const Call& call, const StreamEntries& entries) {
  call.reply.Array(entries.size());
  for (const StreamEntry& entry : entries) ReplyEntry(call, entry);
}

// The options of XADD and XTRIM.
struct StreamOptions {
  std::optional<uint64_t> size_max;
  std::optional<Id> min_id;
  bool is_approximate = false;
  std::optional<uint64_t> limit;  // Of the removed entries. 0: none.
  bool creates = true;
  size_t id_index = 0;        // Of XADD's id. The remaining fields describe it.
  std::optional<Id> id;       // Unset: "*".
  bool has_sequence = false;  // Otherwise the node chooses the id, and `id` is the least one.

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
  WalkRanks(*stream, Direction::kForward, {0, in_blocks(count)}, [&](const Element& element) {
    if (options.min_id && StreamIdOf(element.name()) >= *options.min_id) return false;
    call.Keep(names.emplace_back(element.name()));
    return true;
  });
  names.resize(in_blocks(names.size()));
  for (const std::string& name : names) stream->Remove(name);
  return std::ssize(names);
}

// Returns the next id from `least` on that no other member generates: its sequence number, divided by the
// number of members, leaves this node's rank.
Id OwnId(const Transaction& transaction, Id least) {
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
  const Id least = options->id.value_or(absl::MakeUint128(call.transaction.now_unix_ms(), 0));
  const Id id = options->has_sequence ? least : OwnId(call.transaction, std::max(least, state.last_id + 1));
  if (id <= state.last_id || (options->id && absl::Uint128High64(id) != absl::Uint128High64(least)))
    return call.reply.Error(
        "ERR The ID specified in XADD is equal or smaller than the target stream top item");
  state.last_id = id;
  ++state.entries_added;
  stream->SetStream(state);
  const auto fields = absl::MakeConstSpan(call.request).subspan(options->id_index + 1);
  stream->Put(StreamEntryName(id), {Value::Kind::kData, EncodeStreamEntry(fields)});
  if (options->Trims()) TrimStream(call, stream, *options, EntriesInABlock(fields));
  call.reply.Bulk(IdText(id));
}

void XTrim(const Call& call) {
  const std::optional<StreamOptions> options = ParseStreamOptions(call, /*is_xadd=*/false);
  if (!options) return;
  Collection* const stream = Open(call, 1, kStream);
  if (stream == nullptr) return;
  const StreamEntries oldest = ReadEntries(call, *stream, 0, kIdMax, Direction::kForward, 1);
  if (oldest.empty()) return call.reply.Integer(0);
  call.reply.Integer(TrimStream(call, stream, *options, EntriesInABlock(DecodeStreamEntry(oldest[0].bytes))));
}

void XDel(const Call& call, Collection* stream) {
  if (!stream->Exists()) return call.reply.Integer(0);
  std::vector<Id> ids;
  for (size_t i = 2; i < call.request.size(); ++i) {
    const std::optional<Id> id = ParseId(call, call.request[i]);
    if (!id) return;
    ids.push_back(*id);
  }
  StreamState state = stream->stream();
  int64_t removed = 0;
  for (const Id id : ids) {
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
  const std::optional<Id> first = ParseIdBound(call, call.request[kIsForward ? 2 : 3], /*is_last=*/false);
  if (!first) return;
  const std::optional<Id> last = ParseIdBound(call, call.request[kIsForward ? 3 : 2], /*is_last=*/true);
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

struct XReadOptions {
  uint64_t count = 0;  // 0: no limit.
  std::optional<uint64_t> timeout_ms;
  KeyArguments keys;  // Their ids follow them.
};

// Returns nothing after a reply with an error.
std::optional<XReadOptions> ParseXReadOptions(const Call& call) {
  const auto fail = [&](absl::string_view error) {
    call.reply.Error(error);
    return std::nullopt;
  };
  XReadOptions options;
  for (size_t i = 1; i < call.request.size(); i += 2) {
    const size_t following = call.request.size() - 1 - i;
    if (call.Is(i, "noack") || (call.Is(i, "group") && following > 1)) {
      return fail(absl::StrCat("ERR The ", call.Is(i, "noack") ? "NOACK" : "GROUP",
                               " option is only supported by XREADGROUP. You called XREAD instead."));
    }
    if (following == 0) break;
    if (call.Is(i, "count")) {
      const std::optional<int64_t> count = call.Integer(i + 1);
      if (!count) return std::nullopt;
      options.count = std::max<int64_t>(*count, 0);
    } else if (call.Is(i, "block")) {
      options.timeout_ms = ParseInteger(call.request[i + 1]);
      if (!options.timeout_ms) return fail("ERR timeout is not an integer or out of range");
      if (*options.timeout_ms > INT64_MAX) return fail("ERR timeout is negative");
      if (*options.timeout_ms + call.transaction.now_unix_ms() > INT64_MAX)
        return fail("ERR timeout is out of range");
    } else if (!call.Is(i, "streams")) {
      break;
    } else if (following % 2 != 0) {
      return fail(
          "ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified.");
    } else {
      options.keys = {i + 1, following / 2};
      return options;
    }
  }
  return fail(kSyntaxError);
}

// Replaces "$" in the request, so that a retry reads the entries after the first run. A retry skips keys of
// other types.
void XRead(const Call& call) {
  const std::optional<XReadOptions> options = ParseXReadOptions(call);
  if (!options) return;
  const KeyArguments keys = options->keys;
  std::vector<std::pair<size_t, StreamEntries>> results;
  for (size_t i = keys.first; i < keys.first + keys.count; ++i) {
    if (call.IsRetry() && !HasGrown(call, i, kStream)) continue;
    const Collection* const stream = Open(call, i, kStream);
    if (stream == nullptr) return;
    std::string& text = call.request[i + keys.count];
    if (!call.transaction.status().ok()) return;  // The last id is unknown, and the command may run again.
    if (text == "$" && call.block == nullptr) continue;
    if (text == "$") text = IdText(stream->stream().last_id);
    if (text == ">") {
      return call.reply.Error(
          "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> "
          "option.");
    }
    const std::optional<Id> id = ParseId(call, text);
    if (!id) return;
    if (*id >= stream->stream().last_id) continue;
    StreamEntries entries = ReadEntries(call, *stream, *id + 1, kIdMax, Direction::kForward, options->count);
    if (!entries.empty()) results.emplace_back(i, std::move(entries));
  }
  if (results.empty() && options->timeout_ms) return BlockOn(call, kStream, keys, *options->timeout_ms);
  if (results.empty()) return call.reply.NullArray();
  const bool is_map = call.reply.version() == Resp::k3;
  is_map ? call.reply.Map(results.size()) : call.reply.Array(results.size());
  for (const auto& [key_index, entries] : results) {
    if (!is_map) call.reply.Array(2);
    call.reply.Bulk(call.request[key_index]);
    ReplyEntries(call, entries);
  }
}

// count: of the entries to show for FULL; unset without that option.
void DescribeStream(const Call& call, const Collection& stream, std::optional<uint64_t> count) {
  const auto field = [&](absl::string_view name) -> Reply& {
    call.reply.Bulk(name);
    return call.reply;
  };
  const StreamEntries first = ReadEntries(call, stream, 0, kIdMax, Direction::kForward, count.value_or(1));
  call.reply.Map(count ? 9 : 10);
  field("length").Integer(static_cast<int64_t>(stream.size()));
  const auto blocks = static_cast<int64_t>((stream.size() + kBlockEntries - 1) / kBlockEntries);
  field("radix-tree-keys").Integer(blocks);
  field("radix-tree-nodes").Integer(blocks + 1);
  field("last-generated-id").Bulk(IdText(stream.stream().last_id));
  field("max-deleted-entry-id").Bulk(IdText(stream.stream().max_deleted_id));
  field("entries-added").Integer(static_cast<int64_t>(stream.stream().entries_added));
  field("recorded-first-entry-id").Bulk(IdText(first.empty() ? 0 : first[0].id));
  if (count) {
    field("entries");
    ReplyEntries(call, first);
    return field("groups").Array(0);
  }
  field("groups").Integer(0);
  const StreamEntries last = ReadEntries(call, stream, 0, kIdMax, Direction::kBackward, 1);
  for (const auto& [name, entries] : {std::pair("first-entry", &first), std::pair("last-entry", &last)}) {
    field(name);
    entries->empty() ? call.reply.Null() : ReplyEntry(call, entries->front());
  }
}

void XInfo(const Call& call) {
  constexpr int64_t kDefaultCount = 10;
  const size_t words = call.request.size();
  if (Subcommand subcommand(call.request); !subcommand.Is("stream", -3))
    return subcommand.Reject(&call.reply);
  const Collection* const stream = Open(call, 2, kStream);
  if (stream == nullptr) return;
  if (!stream->Exists()) return call.reply.Error("ERR no such key");
  if (words == 3) return DescribeStream(call, *stream, std::nullopt);
  if (!call.Is(3, "full") || (words != 4 && (words != 6 || !call.Is(4, "count")))) {
    return call.reply.Error(absl::StrCat("ERR unknown subcommand or wrong number of arguments for '",
                                         call.request[1], "'. Try XINFO HELP."));
  }
  if (const std::optional<int64_t> count = words == 6 ? call.Integer(5) : kDefaultCount)
    DescribeStream(call, *stream, *count < 0 ? kDefaultCount : *count);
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
      {"xinfo", -2, kReads, {2, 2, 1}, XInfo, "stream:-3"},
  };
  return kCommands;
}

}  // namespace lamppost::kv::redis
