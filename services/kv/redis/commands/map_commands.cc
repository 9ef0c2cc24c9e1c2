// The commands on hashes and sets. A hash is a map, and a set is a map whose values are empty.

#include <algorithm>
#include <cmath>
#include <limits>
#include <set>
#include <utility>
#include <vector>

#include "services/kv/core/value/limits.h"
#include "services/kv/redis/commands/collection_command.h"
#include "services/kv/redis/commands/environment.h"

namespace lamppost::kv::redis {
namespace {

using Kind = Value::Kind;
using Element = Collection::Element;

// Returns the stored name of the field or member in an argument.
std::string Name(const Call& call, size_t index) {
  return StoredField(call.request[index]);
}

// As Name, for an element that the command may add. Escapes can triple the size of a name, and a collection
// copies it several times. So a name beyond the limit fails the transaction at once.
std::string AddedName(const Call& call, size_t index) {
  Value name{Kind::kData, Name(call, index)};
  call.transaction.Fail(CheckValue(name, call.environment().value_bytes_max));
  return std::move(name.bytes);
}

template <bool kIsHmset>
void HSet(const Call& call) {
  if (call.request.size() % 2 != 0) return call.reply.Error(WrongArity(kIsHmset ? "hmset" : "hset"));
  Collection* const hash = Open(call, 1, Kind::kMap);
  if (hash == nullptr) return;
  int64_t added = 0;
  for (size_t i = 2; i < call.request.size(); i += 2)
    added += hash->Put(AddedName(call, i), ValueOf(call.request[i + 1])) ? 1 : 0;
  if (kIsHmset) return call.reply.Ok();
  call.reply.Integer(added);
}

void HSetNx(const Call& call, Collection* hash) {
  const std::string name = AddedName(call, 2);
  const bool is_added = !hash->Contains(name) && hash->Put(name, ValueOf(call.request[3]));
  call.reply.Integer(is_added ? 1 : 0);
}

// Also writes the members that exist, so that they survive a concurrent removal.
void SAdd(const Call& call, Collection* set) {
  int64_t added = 0;
  for (size_t i = 2; i < call.request.size(); ++i) added += set->Put(AddedName(call, i), Value()) ? 1 : 0;
  call.reply.Integer(added);
}

void RemoveFields(const Call& call, Collection* collection) {
  int64_t removed = 0;
  for (size_t i = 2; i < call.request.size(); ++i) removed += collection->Remove(Name(call, i)) ? 1 : 0;
  call.reply.Integer(removed);
}

void HIncrBy(const Call& call) {
  const std::optional<int64_t> delta = call.Integer(3);
  if (!delta) return;
  Collection* const hash = Open(call, 1, Kind::kMap);
  if (hash == nullptr) return;
  const absl::StatusOr<int64_t> sum = hash->IncrementInteger(AddedName(call, 2), *delta);
  if (sum.ok()) return call.reply.Integer(*sum);
  call.reply.Error(absl::IsOutOfRange(sum.status()) ? kOverflow : "ERR hash value is not an integer");
}

// Concurrent increments add up as doubles. So beyond the range of a double, this puts the sum.
void HIncrByFloat(const Call& call) {
  const std::optional<long double> delta = ParseReal<long double>(call.request[3]);
  if (!delta) return call.reply.Error(kNotAFloat);
  if (std::isinf(*delta)) return call.reply.Error("ERR value is NaN or Infinity");
  Collection* const hash = Open(call, 1, Kind::kMap);
  if (hash == nullptr) return;
  const std::string name = AddedName(call, 2);
  const std::optional<Value> value = hash->Find(name);
  const std::optional<long double> start = value ? ParseReal<long double>(value->bytes) : 0;
  if (!start) return call.reply.Error("ERR hash value is not a float");
  const long double sum = *start + *delta;
  if (!std::isfinite(sum)) return call.reply.Error("ERR increment would produce NaN or Infinity");
  const std::string text = DecimalText(sum);
  if (std::max(std::abs(*start), std::abs(*delta)) <= std::numeric_limits<double>::max() / 2) {
    hash->Increment(name, {.real = static_cast<double>(*delta)}, text);
  } else {
    hash->Put(name, ValueOf(text));
  }
  call.reply.Bulk(text);
}

void ReplyFields(const Call& call, Collection* hash) {
  for (size_t i = 2; i < call.request.size(); ++i) {
    if (const std::optional<Value> value = hash->Find(Name(call, i))) {
      call.reply.Bulk(value->bytes);
    } else {
      call.reply.Null();
    }
  }
}

void HMGet(const Call& call, Collection* hash) {
  call.reply.Array(call.request.size() - 2);
  ReplyFields(call, hash);
}

void ReplyExistence(const Call& call, Collection* collection) {
  for (size_t i = 2; i < call.request.size(); ++i)
    call.reply.Integer(collection->Contains(Name(call, i)) ? 1 : 0);
}

void SMIsMember(const Call& call, Collection* set) {
  call.reply.Array(call.request.size() - 2);
  ReplyExistence(call, set);
}

void HStrLen(const Call& call, Collection* hash) {
  call.reply.Integer(static_cast<int64_t>(hash->Find(Name(call, 2)).value_or(Value()).bytes.size()));
}

enum class Parts { kNames, kValues, kBoth };

template <void (Reply::*kHeader)(size_t), Parts kParts>
void ReadAll(const Call& call, Collection* collection) {
  (call.reply.*kHeader)(collection->size());
  NamedParts fields;
  const auto flush = [&] {
    for (const auto& [name, bytes] : fields) {
      if (kParts != Parts::kValues) call.reply.Bulk(name);
      if (kParts != Parts::kNames) call.reply.Bulk(bytes);
    }
    fields.clear();
  };
  fields.reserve(std::min(collection->size(), kSmallSizeMax));
  collection->Walk([&](const Element& element) {
    fields.emplace_back(ParseStoredField(element.name()),
                        kParts == Parts::kNames ? "" : element.value().bytes);
    if (collection->size() > kSmallSizeMax) {
      flush();
    } else {
      call.Keep(fields.back().first);
      call.Keep(fields.back().second);
    }
    return !call.reply.IsTooLarge();
  });
  SortSmall(collection->kind(), &fields);
  flush();
}

void SPop(const Call& call) {
  if (call.request.size() > 3) return call.reply.Error(kSyntaxError);
  const bool has_count = call.request.size() == 3;
  const std::optional<uint64_t> count = has_count ? ParseAtLeast(call, 2, 0, kNotPositive) : 1;
  if (!count) return;
  Collection* const set = Open(call, 1, Kind::kSet);
  if (set == nullptr) return;
  const std::vector<std::string> names = RandomNames(call, *set, *count);
  if (has_count) call.reply.Set(names.size());
  if (!has_count && names.empty()) call.reply.Null();
  for (const std::string& name : names) {
    call.reply.Bulk(ParseStoredField(name));
    set->Remove(name);
  }
}

void SMove(const Call& call, Collection* from) {
  if (!from->Exists()) return call.reply.Integer(0);
  Collection* const to = Open(call, 2, Kind::kSet);
  if (to == nullptr) return;
  const std::string name = Name(call, 3);
  const bool is_member = from == to ? from->Contains(name) : from->Remove(name);
  if (is_member && from != to) to->Put(name, Value());
  call.reply.Integer(is_member ? 1 : 0);
}

// Returns up to `limit` members of the result. Returns nothing after a reply with WRONGTYPE.
std::optional<std::set<std::string>> Combine(const Call& call, Algebra algebra, KeyArguments keys,
                                             uint64_t limit = UINT64_MAX) {
  std::vector<const Collection*> sets;
  for (size_t i = 0; i < keys.count; ++i) {
    sets.push_back(Open(call, keys.first + i, Kind::kSet));
    if (sets.back() == nullptr) return std::nullopt;
  }
  // A repeated key changes nothing, unless it is subtracted from itself.
  std::set<const Collection*> seen;
  const auto is_repeated = [&](const Collection* set) { return !seen.insert(set).second; };
  sets.erase(
      std::remove_if(sets.begin() + (algebra == Algebra::kDifference ? 1 : 0), sets.end(), is_repeated),
      sets.end());
  if (algebra == Algebra::kIntersection) std::ranges::sort(sets, {}, &Collection::size);
  const auto others = sets.begin() + (algebra == Algebra::kUnion ? std::ssize(sets) : 1);
  std::set<std::string> members;
  for (auto walked = sets.begin(); walked != others && members.size() < limit; ++walked) {
    (*walked)->Walk([&](const Element& element) {
      const bool is_in_result = std::all_of(others, sets.end(), [&](const Collection* other) {
        return other->Contains(element.name()) == (algebra == Algebra::kIntersection);
      });
      if (!is_in_result) return true;
      if (members.emplace(element.name()).second) call.Keep(element.name());
      return members.size() < limit;
    });
  }
  return members;
}

template <Algebra kAlgebra>
void ReplyCombined(const Call& call) {
  const std::optional<std::set<std::string>> members = Combine(call, kAlgebra, {1, call.request.size() - 1});
  if (!members) return;
  call.reply.Set(members->size());
  if (members->size() > kSmallSizeMax) {
    for (const std::string& name : *members) call.reply.Bulk(ParseStoredField(name));
    return;
  }
  NamedParts sorted;
  for (const std::string& name : *members) call.Keep(sorted.emplace_back(ParseStoredField(name), "").first);
  SortSmall(Kind::kSet, &sorted);
  for (const auto& member : sorted) call.reply.Bulk(member.first);
}

template <Algebra kAlgebra>
void StoreCombined(const Call& call) {
  const std::optional<std::set<std::string>> members = Combine(call, kAlgebra, {2, call.request.size() - 2});
  if (!members) return;
  const std::string key = call.Key(1);
  call.transaction.Delete(key);
  Collection* const set = call.transaction.Open(key, Kind::kSet);
  for (const std::string& name : *members) set->Put(name, Value());
  ReplySize(call, set);
}

void SInterCard(const Call& call) {
  const size_t words = call.request.size();
  const std::optional<uint64_t> keys = ParseAtLeast(call, 1, 1, "ERR numkeys should be greater than 0");
  if (!keys) return;
  if (*keys > words - 2) return call.reply.Error("ERR Number of keys can't be greater than number of args");
  std::optional<uint64_t> limit = 0;
  for (size_t i = 2 + *keys; i < words; i += 2) {
    if (!call.Is(i, "limit") || i + 1 == words) return call.reply.Error(kSyntaxError);
    limit = ParseAtLeast(call, i + 1, 0, "ERR LIMIT can't be negative");
    if (!limit) return;
  }
  if (const auto members =
          Combine(call, Algebra::kIntersection, {2, *keys}, *limit == 0 ? UINT64_MAX : *limit))
    call.reply.Integer(std::ssize(*members));
}

}  // namespace

absl::Span<const Command> MapCommands() {
  using enum Command::Flags;
  static constexpr Command kCommands[] = {
      {"hset", -4, kWrites | kAdds, kOneKey, HSet<false>},
      {"hmset", -4, kWrites | kAdds, kOneKey, HSet<true>},
      {"hsetnx", 4, kWrites | kAdds, kOneKey, On<Kind::kMap, HSetNx>},
      {"hincrby", 4, kWrites | kAdds, kOneKey, HIncrBy},
      {"hincrbyfloat", 4, kWrites | kAdds, kOneKey, HIncrByFloat},
      {"hdel", -3, kWrites, kOneKey, On<Kind::kMap, RemoveFields>},
      {"hget", 3, kReads, kOneKey, On<Kind::kMap, ReplyFields>},
      {"hmget", -3, kReads, kOneKey, On<Kind::kMap, HMGet>},
      {"hexists", 3, kReads, kOneKey, On<Kind::kMap, ReplyExistence>},
      {"hstrlen", 3, kReads, kOneKey, On<Kind::kMap, HStrLen>},
      {"hlen", 2, kReads, kOneKey, On<Kind::kMap, ReplySize>},
      {"hgetall", 2, kReads, kOneKey, On<Kind::kMap, ReadAll<&Reply::Map, Parts::kBoth>>},
      {"hkeys", 2, kReads, kOneKey, On<Kind::kMap, ReadAll<&Reply::Array, Parts::kNames>>},
      {"hvals", 2, kReads, kOneKey, On<Kind::kMap, ReadAll<&Reply::Array, Parts::kValues>>},
      {"hrandfield", -2, kReads, kOneKey, [](const Call& call) { RandomElements(call, Kind::kMap); }},
      {"hscan", -3, kReads | kScans, kOneKey, [](const Call& call) { ScanElements(call, Kind::kMap); }},
      {"sadd", -3, kWrites | kAdds, kOneKey, On<Kind::kSet, SAdd>},
      {"srem", -3, kWrites, kOneKey, On<Kind::kSet, RemoveFields>},
      {"spop", -2, kReads | kWrites | kTakes, kOneKey, SPop},
      {"smove", 4, kReads | kWrites, kTwoKeys, On<Kind::kSet, SMove>},
      {"sismember", 3, kReads, kOneKey, On<Kind::kSet, ReplyExistence>},
      {"smismember", -3, kReads, kOneKey, On<Kind::kSet, SMIsMember>},
      {"scard", 2, kReads, kOneKey, On<Kind::kSet, ReplySize>},
      {"smembers", 2, kReads, kOneKey, On<Kind::kSet, ReadAll<&Reply::Set, Parts::kNames>>},
      {"srandmember", -2, kReads, kOneKey, [](const Call& call) { RandomElements(call, Kind::kSet); }},
      {"sscan", -3, kReads | kScans, kOneKey, [](const Call& call) { ScanElements(call, Kind::kSet); }},
      {"sunion", -2, kReads, kAllKeys, ReplyCombined<Algebra::kUnion>},
      {"sinter", -2, kReads, kAllKeys, ReplyCombined<Algebra::kIntersection>},
      {"sdiff", -2, kReads, kAllKeys, ReplyCombined<Algebra::kDifference>},
      {"sunionstore", -3, kReads | kWrites | kAdds, kAllKeys, StoreCombined<Algebra::kUnion>},
      {"sinterstore", -3, kReads | kWrites | kAdds, kAllKeys, StoreCombined<Algebra::kIntersection>},
      {"sdiffstore", -3, kReads | kWrites | kAdds, kAllKeys, StoreCombined<Algebra::kDifference>},
      {"sintercard", -3, kReads | kMovableKeys, {}, SInterCard},
  };
  return kCommands;
}

}  // namespace lamppost::kv::redis
