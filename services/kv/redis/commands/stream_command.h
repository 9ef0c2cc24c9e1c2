// What the commands on streams and on their consumer groups have in common.
//
// As in collection_command.h, a function of a Call that returns nothing has replied with an error.
#ifndef LAMPPOST_SERVICES_KV_REDIS_COMMANDS_STREAM_COMMAND_H_
#define LAMPPOST_SERVICES_KV_REDIS_COMMANDS_STREAM_COMMAND_H_

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/numeric/int128.h"
#include "absl/strings/string_view.h"
#include "absl/types/span.h"
#include "services/kv/redis/commands/collection_command.h"

namespace lamppost::kv::redis {

using StreamId = absl::uint128;

inline constexpr Value::Kind kStream = Value::Kind::kStream;
inline constexpr StreamId kIdMax = absl::Uint128Max();
// Redis keeps a stream in blocks of at most this size, which some replies show.
inline constexpr uint64_t kBlockEntries = 100;

// Replies with the error.
std::nullopt_t Refuse(const Call& call, absl::string_view error);
// Replies that the words after a subcommand are wrong.
std::nullopt_t RefuseOptions(const Call& call);
// The reply of the subcommand HELP.
void ReplyUsage(const Call& call, absl::Span<const absl::string_view> subcommands);

// Reads "MS-SEQUENCE" or "MS". Does not reply.
std::optional<StreamId> IdIn(absl::string_view text, uint64_t sequence = 0);
std::optional<StreamId> ParseId(const Call& call, absl::string_view text, uint64_t sequence = 0);
// Reads the arguments from this index on.
std::optional<std::vector<StreamId>> ParseIds(const Call& call, size_t first);
// Returns the first or the last id of a range.
std::optional<StreamId> ParseIdBound(const Call& call, absl::string_view text, bool is_last);

struct StreamEntry {
  StreamId id;
  std::optional<std::string> bytes;  // Unset: a pending entry has been deleted.
};
using StreamEntries = std::vector<StreamEntry>;

// Includes both ids, and no group element.
KeyRange EntryRange(StreamId first, StreamId last);
// Returns the id of the first entry in this direction, or 0 if there is none.
StreamId EndId(const Collection& stream, Direction direction);
StreamEntry FindEntry(const Call& call, const Collection& stream, StreamId id);
// A count of 0 is no limit. The entry that reaches bytes_max is the last one.
StreamEntries ReadEntries(const Call& call, const Collection& stream, StreamId first, StreamId last,
                          Direction direction, uint64_t count, uint64_t bytes_max = UINT64_MAX);
void ReplyEntry(const Call& call, const StreamEntry& entry);
void ReplyEntries(const Call& call, const StreamEntries& entries);

// The arguments of XREAD and XREADGROUP.
struct StreamRead {
  uint64_t count = 0;  // 0: no limit.
  std::optional<uint64_t> timeout_ms;
  KeyArguments keys;       // Their ids follow them.
  size_t group_index = 0;  // The consumer follows it.
  bool needs_ack = true;
};
std::optional<StreamRead> ParseStreamRead(const Call& call, bool is_of_group);
// The entries of each stream, with the index of its key.
using ReadResults = std::vector<std::pair<size_t, StreamEntries>>;
// Replies, or blocks if there is no result.
void FinishRead(const Call& call, const StreamRead& read, const ReadResults& results);

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_COMMANDS_STREAM_COMMAND_H_
