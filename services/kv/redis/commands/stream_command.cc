#include "services/kv/redis/commands/stream_command.h"

#include <algorithm>

#include "absl/strings/ascii.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/strip.h"
#include "services/kv/core/value/element.h"
#include "services/kv/redis/protocol/stream_entry.h"

namespace lamppost::kv::redis {
namespace {

std::optional<uint64_t> ParseBlockMs(const Call& call, size_t index) {
  const std::optional<int64_t> ms = ParseInteger(call.request[index]);
  if (!ms) return Refuse(call, "ERR timeout is not an integer or out of range");
  if (*ms < 0) return Refuse(call, "ERR timeout is negative");
  if (*ms + call.transaction.now_unix_ms() > INT64_MAX) return Refuse(call, "ERR timeout is out of range");
  return *ms;
}

}  // namespace

std::nullopt_t Refuse(const Call& call, absl::string_view error) {
  call.reply.Error(error);
  return std::nullopt;
}

std::nullopt_t RefuseOptions(const Call& call) {
  return Refuse(call,
                absl::StrCat("ERR unknown subcommand or wrong number of arguments for '", call.request[1],
                             "'. Try ", absl::AsciiStrToUpper(call.request[0]), " HELP."));
}

void ReplyUsage(const Call& call, absl::Span<const absl::string_view> subcommands) {
  call.reply.Array(subcommands.size());
  for (const absl::string_view subcommand : subcommands)
    call.reply.Simple(absl::StrCat(absl::AsciiStrToUpper(call.request[0]), " ", subcommand));
}

std::optional<StreamId> IdIn(absl::string_view text, uint64_t sequence) {
  constexpr size_t kBytesMax = 127;
  const size_t dash = text.find('-');
  uint64_t ms = 0;
  if (text.size() <= kBytesMax && absl::SimpleAtoi(text.substr(0, dash), &ms) &&
      (dash == text.npos || absl::SimpleAtoi(text.substr(dash + 1), &sequence)))
    return absl::MakeUint128(ms, sequence);
  return std::nullopt;
}

std::optional<StreamId> ParseId(const Call& call, absl::string_view text, uint64_t sequence) {
  if (const std::optional<StreamId> id = IdIn(text, sequence)) return id;
  return Refuse(call, "ERR Invalid stream ID specified as stream command argument");
}

std::optional<std::vector<StreamId>> ParseIds(const Call& call, size_t first) {
  std::vector<StreamId> ids;
  for (size_t i = first; i < call.request.size(); ++i) {
    const std::optional<StreamId> id = ParseId(call, call.request[i]);
    if (!id) return std::nullopt;
    ids.push_back(*id);
  }
  return ids;
}

std::optional<StreamId> ParseIdBound(const Call& call, absl::string_view text, bool is_last) {
  if (text == "-" || text == "+") return text == "-" ? 0 : kIdMax;
  const bool is_open = absl::ConsumePrefix(&text, "(");
  const std::optional<StreamId> id = ParseId(call, text, is_last ? UINT64_MAX : 0);
  if (!id || !is_open) return id;
  if (*id != (is_last ? 0 : kIdMax)) return is_last ? *id - 1 : *id + 1;
  return Refuse(call, absl::StrCat("ERR invalid ", is_last ? "end" : "start", " ID for the interval"));
}

KeyRange EntryRange(StreamId first, StreamId last) {
  return {StreamEntryName(std::max<StreamId>(first, 1)), StreamEntryName(last) + '\0'};
}

StreamId EndId(const Collection& stream, Direction direction) {
  StreamId id = 0;
  stream.Walk(Order::kNatural, stream.CountedRange(), direction, [&](const Collection::Element& element) {
    id = StreamIdOf(element.name());
    return false;
  });
  return id;
}

StreamEntry FindEntry(const Call& call, const Collection& stream, StreamId id) {
  std::optional<Value> fields = stream.Find(StreamEntryName(id));
  if (!fields) return {id, std::nullopt};
  call.Keep(fields->bytes);
  return {id, std::move(fields->bytes)};
}

StreamEntries ReadEntries(const Call& call, const Collection& stream, StreamId first, StreamId last,
                          Direction direction, uint64_t count, uint64_t bytes_max) {
  StreamEntries entries;
  uint64_t bytes = 0;
  if (first > last || last == 0) return entries;
  stream.Walk(Order::kNatural, EntryRange(first, last), direction, [&](const Collection::Element& element) {
    std::string fields = element.value().bytes;
    call.Keep(fields);
    bytes += fields.size();
    entries.push_back({StreamIdOf(element.name()), std::move(fields)});
    return entries.size() != count && bytes < bytes_max;
  });
  return entries;
}

void ReplyEntry(const Call& call, const StreamEntry& entry) {
  call.reply.Array(2);
  call.reply.Bulk(StreamIdText(entry.id));
  if (!entry.bytes) return call.reply.NullArray();
  const std::vector<absl::string_view> words = DecodeStreamEntry(*entry.bytes);
  call.reply.Array(words.size());
  for (const absl::string_view word : words) call.reply.Bulk(word);
}

void ReplyEntries(const Call& call, const StreamEntries& entries) {
  call.reply.Array(entries.size());
  for (const StreamEntry& entry : entries) ReplyEntry(call, entry);
}

std::optional<StreamRead> ParseStreamRead(const Call& call, bool is_of_group) {
  StreamRead read;
  for (size_t i = 1; i < call.request.size(); ++i) {
    const size_t following = call.request.size() - 1 - i;
    const bool is_noack = call.Is(i, "noack");
    const bool is_group = call.Is(i, "group") && following > 1;
    if ((is_noack || is_group) && !is_of_group) {
      return Refuse(call, absl::StrCat("ERR The ", is_noack ? "NOACK" : "GROUP",
                                       " option is only supported by XREADGROUP. You called XREAD instead."));
    }
    if (is_noack) {
      read.needs_ack = false;
    } else if (is_group) {
      read.group_index = i + 1;
      i += 2;
    } else if (call.Is(i, "count") && following > 0) {
      const std::optional<int64_t> count = call.Integer(++i);
      if (!count) return std::nullopt;
      read.count = std::max<int64_t>(*count, 0);
    } else if (call.Is(i, "block") && following > 0) {
      read.timeout_ms = ParseBlockMs(call, ++i);
      if (!read.timeout_ms) return std::nullopt;
    } else if (!call.Is(i, "streams") || following == 0) {
      break;
    } else if (following % 2 != 0) {
      return Refuse(
          call, "ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified.");
    } else if (is_of_group && read.group_index == 0) {
      return Refuse(call, "ERR Missing GROUP option for XREADGROUP");
    } else {
      read.keys = {i + 1, following / 2};
      return read;
    }
  }
  return Refuse(call, kSyntaxError);
}

void FinishRead(const Call& call, const StreamRead& read, const ReadResults& results) {
  if (results.empty() && read.timeout_ms) return BlockOn(call, kStream, read.keys, *read.timeout_ms);
  if (results.empty()) return call.reply.NullArray();
  const bool is_map = call.reply.version() == Resp::k3;
  is_map ? call.reply.Map(results.size()) : call.reply.Array(results.size());
  for (const auto& [key_index, entries] : results) {
    if (!is_map) call.reply.Array(2);
    call.reply.Bulk(call.request[key_index]);
    ReplyEntries(call, entries);
  }
}

}  // namespace lamppost::kv::redis
