// What the commands on hashes, sets, lists, sorted sets and streams have in common.
//
// A function that returns null, nothing or false has completed the command: it has replied, usually with an
// error, or it has blocked.
#ifndef LAMPPOST_SERVICES_KV_REDIS_COMMANDS_COLLECTION_COMMAND_H_
#define LAMPPOST_SERVICES_KV_REDIS_COMMANDS_COLLECTION_COMMAND_H_

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/string_view.h"
#include "services/kv/core/store/collection.h"
#include "services/kv/redis/commands/command.h"

namespace lamppost::kv::redis {

// Redis keeps a small collection in one piece, which some replies show. This is the largest size of such a
// hash or set.
inline constexpr uint64_t kSmallSizeMax = 512;

// Names as clients see them, each with any further text.
using NamedParts = std::vector<std::pair<std::string, std::string>>;
// Sorts the elements of a small hash or set by their names, which people find easier to read. A set of
// integers gets the numeric order, as in Redis.
void SortSmall(Value::Kind kind, NamedParts* elements);

// Returns the collection that an argument names, as Transaction::Open does. The error is WRONGTYPE.
Collection* Open(const Call& call, size_t key_index, Value::Kind kind);

// Turns a function on the collection of the first argument into a command.
template <Value::Kind kKind, void kRun(const Call&, Collection*)>
void On(const Call& call) {
  if (Collection* const collection = Open(call, 1, kKind)) kRun(call, collection);
}

void ReplySize(const Call& call, Collection* collection);

// Returns an argument that is at least `least`. `error` is the reply to anything else.
std::optional<uint64_t> ParseAtLeast(const Call& call, size_t index, int64_t least, absl::string_view error);
inline constexpr absl::string_view kNotPositive = "ERR value is out of range, must be positive";
// Reads a number as Redis does: all of the text, without spaces, and no NaN. Real is double or long double.
// Does not reply.
template <typename Real>
std::optional<Real> ParseReal(const std::string& text);
// Writes a number without an exponent, and without zeros at the end.
std::string DecimalText(long double number);
inline constexpr absl::string_view kNotAFloat = "ERR value is not a valid float";

// Consecutive elements. The first element of a walk has rank 0.
struct Ranks {
  uint64_t first = 0;
  uint64_t count = 0;
};
// Returns the ranks from start to stop, as LRANGE counts them.
Ranks RanksBetween(int64_t start, int64_t stop, uint64_t size);
// Walks through these ranks of a list, a stream, or a sorted set by score.
void WalkRanks(const Collection& collection, Direction direction, Ranks ranks, Collection::Visit visit);

// REQUIRES: end > 0.
uint64_t RandomBelow(uint64_t end);
// Returns the names of `count` different elements, or of all, of a hash, set or sorted set.
std::vector<std::string> RandomNames(const Call& call, const Collection& collection, uint64_t count);
// The whole of HRANDFIELD, SRANDMEMBER and ZRANDMEMBER.
void RandomElements(const Call& call, Value::Kind kind);
// The whole of HSCAN, SSCAN and ZSCAN.
void ScanElements(const Call& call, Value::Kind kind);

enum class Algebra { kUnion, kIntersection, kDifference };

// Returns an argument in seconds as Block::timeout_ms.
std::optional<uint64_t> ParseTimeout(const Call& call, size_t index);

// The arguments of a command that name its keys.
struct KeyArguments {
  size_t first = 0;
  size_t count = 0;
};
// Ends a command with Command::kBlocks that has found nothing. It runs again with Block::is_retry when one of
// the keys may have new elements. It must not have replied, but it may have changed its arguments
// for the next run. Within MULTI, and after the timeout, the reply is a null array.
void BlockOn(const Call& call, Value::Kind kind, KeyArguments keys, uint64_t timeout_ms);
// Whether a retry has to read this key: it has this type, and may have new elements. REQUIRES: IsRetry.
bool HasGrown(const Call& call, size_t key_index, Value::Kind kind);

// The first of several collections that has an element.
struct Source {
  size_t key_index;
  Collection* collection;
};
// If there is none, blocks, or without a timeout replies with a null array. A retry skips keys of other
// types.
std::optional<Source> FindSource(const Call& call, Value::Kind kind, KeyArguments keys,
                                 std::optional<uint64_t> timeout_ms);

// A call of LMPOP, ZMPOP, BLMPOP or BZMPOP.
struct MultiPop {
  Source source;
  Direction direction;  // Forward for LEFT and MIN.
  uint64_t count;       // At most the size of the source.
};
std::optional<MultiPop> BeginMultiPop(const Call& call, Value::Kind kind, bool blocks);

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_COMMANDS_COLLECTION_COMMAND_H_
