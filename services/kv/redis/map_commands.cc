// The commands on hashes and sets. A hash is a map, and a set is a map whose values are empty.

#include <algorithm>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/core/value/map_value.h"
#include "services/kv/redis/command.h"

namespace lamppost::kv::redis {
namespace {

using Kind = Value::Kind;

// The hash or set that the first argument of a command names.
class Collection {
 public:
  // Returns nothing after a reply with WRONGTYPE.
  static std::optional<Collection> Open(const Call& call, Kind kind) {
    std::string key = call.Key(1);
    if (!call.HasType(key, TypeOf(kind))) return std::nullopt;
    return Collection(call, std::move(key), kind);
  }

  std::vector<Field> All() const {
    const Transaction::Item* const item = call_.transaction.Find(key_);
    if (item == nullptr) return {};
    call_.transaction.AddWork(item->value.bytes.size());
    return FieldsOf(item->value.bytes);
  }
  // These take the position of the argument that names the field.
  std::optional<Field> Find(size_t index) const { return call_.transaction.FindField(key_, Name(index)); }
  bool Put(size_t index, Value value) const {
    // Until the write is checked against the size limit, a field needs this much memory besides its bytes.
    constexpr size_t kBytesForAChange = 384;
    const std::string name = Name(index);
    call_.transaction.AddWork(kBytesForAChange + 2 * name.size());
    return call_.transaction.PutField(key_, kind_, name, std::move(value));
  }
  bool Delete(size_t index) const { return call_.transaction.DeleteField(key_, Name(index)); }
  absl::StatusOr<int64_t> Increment(size_t index, int64_t delta) const {
    // The transaction copies the value, also if it is no integer.
    call_.transaction.AddWork(Find(index).value_or(Field()).bytes.size());
    return call_.transaction.IncrementField(key_, Name(index), delta);
  }

 private:
  Collection(const Call& call, std::string key, Kind kind) : call_(call), key_(std::move(key)), kind_(kind) {}

  std::string Name(size_t index) const { return StoredField(call_.request[index]); }

  const Call& call_;
  const std::string key_;
  const Kind kind_;
};

// Turns a function on a hash or set into a command.
template <Kind kKind, void kRun(const Call&, const Collection&)>
void On(const Call& call) {
  if (const std::optional<Collection> collection = Collection::Open(call, kKind)) kRun(call, *collection);
}

template <bool kIsHmset>
void HSet(const Call& call) {
  if (call.request.size() % 2 != 0) return call.reply.Error(WrongArity(kIsHmset ? "hmset" : "hset"));
  const std::optional<Collection> hash = Collection::Open(call, Kind::kMap);
  if (!hash) return;
  int64_t added = 0;
  for (size_t i = 2; i < call.request.size(); i += 2)
    added += hash->Put(i, ValueOf(std::move(call.request[i + 1]))) ? 1 : 0;
  if (kIsHmset) return call.reply.Ok();
  call.reply.Integer(added);
}

void HSetNx(const Call& call, const Collection& hash) {
  const bool is_added = !hash.Find(2) && hash.Put(2, ValueOf(std::move(call.request[3])));
  call.reply.Integer(is_added ? 1 : 0);
}

// Also writes the members that exist, so that they survive a concurrent removal.
void SAdd(const Call& call, const Collection& set) {
  int64_t added = 0;
  for (size_t i = 2; i < call.request.size(); ++i) added += set.Put(i, Value()) ? 1 : 0;
  call.reply.Integer(added);
}

void DeleteFields(const Call& call, const Collection& collection) {
  int64_t deleted = 0;
  for (size_t i = 2; i < call.request.size(); ++i) deleted += collection.Delete(i) ? 1 : 0;
  call.reply.Integer(deleted);
}

void HIncrBy(const Call& call) {
  const std::optional<int64_t> delta = call.Integer(3);
  if (!delta) return;
  const std::optional<Collection> hash = Collection::Open(call, Kind::kMap);
  if (!hash) return;
  const absl::StatusOr<int64_t> sum = hash->Increment(2, *delta);
  if (sum.ok()) return call.reply.Integer(*sum);
  call.reply.Error(absl::IsOutOfRange(sum.status()) ? kOverflow : "ERR hash value is not an integer");
}

void ReplyFields(const Call& call, const Collection& hash) {
  for (size_t i = 2; i < call.request.size(); ++i) {
    if (const std::optional<Field> field = hash.Find(i)) {
      call.reply.Bulk(field->bytes);
    } else {
      call.reply.Null();
    }
  }
}

void HMGet(const Call& call, const Collection& hash) {
  call.reply.Array(call.request.size() - 2);
  ReplyFields(call, hash);
}

void ReplyExistence(const Call& call, const Collection& collection) {
  for (size_t i = 2; i < call.request.size(); ++i) call.reply.Integer(collection.Find(i) ? 1 : 0);
}

void SMIsMember(const Call& call, const Collection& set) {
  call.reply.Array(call.request.size() - 2);
  ReplyExistence(call, set);
}

void HStrLen(const Call& call, const Collection& hash) {
  call.reply.Integer(static_cast<int64_t>(hash.Find(2).value_or(Field()).bytes.size()));
}

void CountFields(const Call& call, const Collection& collection) {
  call.reply.Integer(static_cast<int64_t>(collection.All().size()));
}

enum class Parts { kNames, kValues, kBoth };

void ReplyParts(const Call& call, const std::vector<Field>& fields, Parts parts) {
  for (const Field& field : fields) {
    if (parts != Parts::kValues) call.reply.Bulk(ParseStoredField(field.name));
    if (parts != Parts::kNames) call.reply.Bulk(field.bytes);
  }
}

template <void (Reply::*kHeader)(size_t), Parts kParts>
void ReadAll(const Call& call, const Collection& collection) {
  const std::vector<Field> fields = collection.All();
  (call.reply.*kHeader)(fields.size());
  ReplyParts(call, fields, kParts);
}

// Returns the cursor behind the `count` lowest positions from `cursor` on, or 0 if these are the last.
uint64_t NextFieldCursor(std::vector<uint64_t> positions, uint64_t cursor, size_t count) {
  std::erase_if(positions, [&](uint64_t position) { return position < cursor; });
  if (positions.size() <= count) return 0;
  const auto last = positions.begin() + static_cast<ptrdiff_t>(count - 1);
  std::nth_element(positions.begin(), last, positions.end());
  return *last + 1;
}

// As in Redis, a small hash or set comes in one step, whatever the cursor and COUNT.
template <Kind kKind>
void ScanFields(const Call& call) {
  constexpr size_t kSmallSizeMax = 128;
  const std::optional<uint64_t> cursor = ParseCursor(call, 2);
  if (!cursor) return;
  const std::optional<Collection> collection = Collection::Open(call, kKind);
  if (!collection) return;
  const std::vector<Field> all = collection->All();
  const std::optional<ScanOptions> options = all.empty() ? ScanOptions() : ParseScanOptions(call, 2);
  if (!options) return;
  const bool is_small = all.size() <= kSmallSizeMax;
  const uint64_t start = is_small ? 0 : *cursor;
  // Each step reads the whole value, so it covers at least a hundredth of it.
  const size_t count = is_small ? all.size() : std::max(options->count, all.size() / 100);
  std::vector<uint64_t> positions;
  for (const Field& field : all) positions.push_back(FieldPosition(field.name));
  const uint64_t next = NextFieldCursor(positions, start, count);
  NameFilter filter(call, options->pattern);
  std::vector<Field> matches;
  for (size_t i = 0; i < all.size(); ++i) {
    const bool is_in_step = positions[i] >= start && (next == 0 || positions[i] < next);
    if (is_in_step && filter.Matches(ParseStoredField(all[i].name))) matches.push_back(all[i]);
  }
  call.reply.Array(2);
  call.reply.Bulk(absl::StrCat(next));
  call.reply.Array(matches.size() * (kKind == Kind::kMap ? 2 : 1));
  ReplyParts(call, matches, kKind == Kind::kMap ? Parts::kBoth : Parts::kNames);
}

}  // namespace

absl::Span<const Command> MapCommands() {
  using enum Command::Flags;
  static constexpr Command kCommands[] = {
      {"hset", -4, kWrites, kOneKey, HSet<false>},
      {"hmset", -4, kWrites, kOneKey, HSet<true>},
      {"hsetnx", 4, kWrites, kOneKey, On<Kind::kMap, HSetNx>},
      {"hincrby", 4, kWrites, kOneKey, HIncrBy},
      {"hdel", -3, kWrites, kOneKey, On<Kind::kMap, DeleteFields>},
      {"hget", 3, kReads, kOneKey, On<Kind::kMap, ReplyFields>},
      {"hmget", -3, kReads, kOneKey, On<Kind::kMap, HMGet>},
      {"hexists", 3, kReads, kOneKey, On<Kind::kMap, ReplyExistence>},
      {"hstrlen", 3, kReads, kOneKey, On<Kind::kMap, HStrLen>},
      {"hlen", 2, kReads, kOneKey, On<Kind::kMap, CountFields>},
      {"hgetall", 2, kReads, kOneKey, On<Kind::kMap, ReadAll<&Reply::Map, Parts::kBoth>>},
      {"hkeys", 2, kReads, kOneKey, On<Kind::kMap, ReadAll<&Reply::Array, Parts::kNames>>},
      {"hvals", 2, kReads, kOneKey, On<Kind::kMap, ReadAll<&Reply::Array, Parts::kValues>>},
      {"hscan", -3, kReads | kScans, kOneKey, ScanFields<Kind::kMap>},
      {"sadd", -3, kWrites, kOneKey, On<Kind::kSet, SAdd>},
      {"srem", -3, kWrites, kOneKey, On<Kind::kSet, DeleteFields>},
      {"sismember", 3, kReads, kOneKey, On<Kind::kSet, ReplyExistence>},
      {"smismember", -3, kReads, kOneKey, On<Kind::kSet, SMIsMember>},
      {"scard", 2, kReads, kOneKey, On<Kind::kSet, CountFields>},
      {"smembers", 2, kReads, kOneKey, On<Kind::kSet, ReadAll<&Reply::Set, Parts::kNames>>},
      {"sscan", -3, kReads | kScans, kOneKey, ScanFields<Kind::kSet>},
  };
  return kCommands;
}

}  // namespace lamppost::kv::redis
