// The commands on strings and counters.

#include <algorithm>
#include <cmath>
#include <limits>
#include <utility>

#include "services/kv/redis/commands/collection_command.h"
#include "services/kv/redis/commands/environment.h"

namespace lamppost::kv::redis {
namespace {

using Item = Transaction::Item;

// Whether the key has a string or no value. Otherwise replies with an error.
bool IsString(const Call& call, const std::string& key) {
  return call.HasType(key, "string");
}

void PutArgument(const Call& call, const std::string& key, size_t index, uint64_t expires_unix_ms) {
  call.transaction.PutOrRenew(key, {ValueOf(call.request[index]), expires_unix_ms});
}

void ReplyValue(const Call& call, const Item* item) {
  if (item == nullptr || IsCollection(item->value.kind)) return call.reply.Null();
  call.reply.Bulk(item->value.bytes);
}

// The options of SET and GETEX. An option may be repeated, but not combined with its alternatives.
struct WriteOptions {
  enum class Condition { kNone, kAbsent, kPresent };

  Condition condition = Condition::kNone;
  bool returns_value = false;
  bool has_keyword = false;  // KEEPTTL for SET, PERSIST for GETEX.
  std::optional<ExpiryForm> form;
  size_t expiry_index = 0;

  // Returns the expiry of the options; 0 if they have none. Replies with an error if it is invalid.
  std::optional<uint64_t> Expiry(const Call& call) const {
    if (!form) return 0;
    return ParseExpiry(call, expiry_index, *form, /*least=*/1);
  }
};

std::optional<ExpiryForm> FormNamedBy(const Call& call, size_t index) {
  if (call.Is(index, "ex")) return kInSeconds;
  if (call.Is(index, "px")) return kInMs;
  if (call.Is(index, "exat")) return kAtSeconds;
  if (call.Is(index, "pxat")) return kAtMs;
  return std::nullopt;
}

// Replies with an error if the options are invalid.
std::optional<WriteOptions> ParseWriteOptions(const Call& call, bool is_set) {
  using Condition = WriteOptions::Condition;
  WriteOptions options;
  for (size_t i = is_set ? 3 : 2; i < call.request.size(); ++i) {
    const std::optional<ExpiryForm> form = FormNamedBy(call, i);
    if (form && options.form.value_or(*form) == *form && !options.has_keyword &&
        i + 1 < call.request.size()) {
      options.form = form;
      options.expiry_index = ++i;
    } else if (call.Is(i, is_set ? "keepttl" : "persist") && !options.form) {
      options.has_keyword = true;
    } else if (is_set && call.Is(i, "nx") && options.condition != Condition::kPresent) {
      options.condition = Condition::kAbsent;
    } else if (is_set && call.Is(i, "xx") && options.condition != Condition::kAbsent) {
      options.condition = Condition::kPresent;
    } else if (is_set && call.Is(i, "get")) {
      options.returns_value = true;
    } else {
      call.reply.Error(kSyntaxError);
      return std::nullopt;
    }
  }
  return options;
}

void Get(const Call& call) {
  const std::string key = call.Key(1);
  if (IsString(call, key)) ReplyValue(call, call.transaction.Find(key));
}

void Set(const Call& call) {
  using Condition = WriteOptions::Condition;
  const std::optional<WriteOptions> options = ParseWriteOptions(call, /*is_set=*/true);
  if (!options) return;
  std::optional<uint64_t> expires_unix_ms = options->Expiry(call);
  if (!expires_unix_ms) return;
  const std::string key = call.Key(1);
  if (options->returns_value && !IsString(call, key)) return;
  const Item* const old =
      options->returns_value || options->has_keyword ? call.transaction.Find(key) : nullptr;
  if (options->has_keyword && old != nullptr) expires_unix_ms = old->expires_unix_ms;
  const bool applies = options->condition == Condition::kNone ||
                       call.transaction.Exists(key) == (options->condition == Condition::kPresent);
  if (options->returns_value) {
    ReplyValue(call, old);
  } else if (applies) {
    call.reply.Ok();
  } else {
    call.reply.Null();
  }
  if (applies) PutArgument(call, key, 2, *expires_unix_ms);
}

template <ExpiryForm kForm>
void SetWithExpiry(const Call& call) {
  const std::optional<uint64_t> expires_unix_ms = ParseExpiry(call, 2, kForm, /*least=*/1);
  if (!expires_unix_ms) return;
  PutArgument(call, call.Key(1), 3, *expires_unix_ms);
  call.reply.Ok();
}

void GetEx(const Call& call) {
  const std::optional<WriteOptions> options = ParseWriteOptions(call, /*is_set=*/false);
  if (!options) return;
  const std::string key = call.Key(1);
  if (!IsString(call, key)) return;
  const Item* const item = call.transaction.Find(key);
  if (item == nullptr) return call.reply.Null();
  const std::optional<uint64_t> expires_unix_ms = options->Expiry(call);
  if (!expires_unix_ms) return;
  ReplyValue(call, item);
  if (options->form || options->has_keyword) call.transaction.SetExpiry(key, *expires_unix_ms);
}

// Unlike DEL, it leaves an absent key alone. A client that polls would otherwise delete a value that is still
// on its way from another node.
void GetDel(const Call& call) {
  const std::string key = call.Key(1);
  if (!IsString(call, key)) return;
  const Item* const item = call.transaction.Find(key);
  ReplyValue(call, item);
  if (item != nullptr) call.transaction.Delete(key);
}

void GetSet(const Call& call) {
  const std::string key = call.Key(1);
  if (!IsString(call, key)) return;
  ReplyValue(call, call.transaction.Find(key));
  PutArgument(call, key, 2, 0);
}

void MGet(const Call& call) {
  call.reply.Array(call.request.size() - 1);
  for (size_t i = 1; i < call.request.size(); ++i) ReplyValue(call, call.transaction.Find(call.Key(i)));
}

void PutPairs(const Call& call) {
  for (size_t i = 1; i < call.request.size(); i += 2)
    call.transaction.Put(call.Key(i), {ValueOf(call.request[i + 1])});
}

void MSet(const Call& call) {
  if (call.request.size() % 2 == 0) return call.reply.Error(WrongArity("mset"));
  PutPairs(call);
  call.reply.Ok();
}

// Also SETNX.
void MSetNx(const Call& call) {
  if (call.request.size() % 2 == 0) return call.reply.Error(WrongArity("msetnx"));
  for (size_t i = 1; i < call.request.size(); i += 2) {
    if (call.transaction.Exists(call.Key(i))) return call.reply.Integer(0);
  }
  PutPairs(call);
  call.reply.Integer(1);
}

size_t SizeOf(const Item* item) {
  return item == nullptr ? 0 : item->value.bytes.size();
}

// Overwrites a part of the value, after padding it with NUL bytes. Replies with the new size.
void WriteAt(const Call& call, const std::string& key, uint64_t offset, const std::string& part) {
  if (offset + part.size() > call.environment().value_bytes_max) return call.reply.Error(kStringTooLong);
  const Item* const old = call.transaction.Find(key);
  Item item = old == nullptr ? Item() : *old;
  std::string& bytes = item.value.bytes;
  bytes.resize(std::max<size_t>(bytes.size(), offset + part.size()));
  bytes.replace(offset, part.size(), part);
  call.reply.Integer(static_cast<int64_t>(bytes.size()));
  call.transaction.Put(key, {ValueOf(std::move(bytes)), item.expires_unix_ms});
}

void Append(const Call& call) {
  const std::string key = call.Key(1);
  if (IsString(call, key)) WriteAt(call, key, SizeOf(call.transaction.Find(key)), call.request[2]);
}

void StrLen(const Call& call) {
  const std::string key = call.Key(1);
  if (IsString(call, key)) call.reply.Integer(static_cast<int64_t>(SizeOf(call.transaction.Find(key))));
}

void SetRange(const Call& call) {
  const std::optional<int64_t> offset = call.Integer(2);
  if (!offset) return;
  if (*offset < 0) return call.reply.Error("ERR offset is out of range");
  if (call.request[3].empty()) return StrLen(call);
  const std::string key = call.Key(1);
  if (IsString(call, key)) WriteAt(call, key, static_cast<uint64_t>(*offset), call.request[3]);
}

// Both ends are included. Negative ones count from the end of the value.
void GetRange(const Call& call) {
  const std::optional<int64_t> start = call.Integer(2);
  if (!start) return;
  const std::optional<int64_t> end = call.Integer(3);
  if (!end) return;
  const std::string key = call.Key(1);
  if (!IsString(call, key)) return;
  const Item* const item = call.transaction.Find(key);
  const auto size = static_cast<int64_t>(SizeOf(item));
  const auto position = [size](int64_t index) {
    return index < 0 ? std::max<int64_t>(size + index, 0) : index;
  };
  const int64_t first = position(*start);
  const int64_t last = std::min(position(*end), size - 1);
  if (first > last || (*start < 0 && *start > *end)) return call.reply.Bulk("");
  call.reply.Bulk(absl::string_view(item->value.bytes).substr(first, last - first + 1));
}

void Add(const Call& call, int64_t delta) {
  const std::string key = call.Key(1);
  if (!IsString(call, key)) return;
  const absl::StatusOr<int64_t> sum = call.transaction.Increment(key, delta);
  if (sum.ok()) return call.reply.Integer(*sum);
  call.reply.Error(absl::IsOutOfRange(sum.status()) ? kOverflow : kNotAnInteger);
}

void IncrBy(const Call& call) {
  if (const std::optional<int64_t> delta = call.Integer(2)) Add(call, *delta);
}

void DecrBy(const Call& call) {
  const std::optional<int64_t> delta = call.Integer(2);
  if (!delta) return;
  if (*delta == std::numeric_limits<int64_t>::min()) return call.reply.Error("ERR decrement would overflow");
  Add(call, -*delta);
}

// Only increments of integers merge, so this puts the sum.
void IncrByFloat(const Call& call) {
  const std::string key = call.Key(1);
  if (!IsString(call, key)) return;
  const Item* const old = call.transaction.Find(key);
  const std::optional<long double> start = old == nullptr ? 0 : ParseReal<long double>(old->value.bytes);
  const std::optional<long double> delta = ParseReal<long double>(call.request[2]);
  if (!start || !delta) return call.reply.Error(kNotAFloat);
  if (!std::isfinite(*start + *delta)) return call.reply.Error("ERR increment would produce NaN or Infinity");
  std::string text = DecimalText(*start + *delta);
  call.reply.Bulk(text);
  call.transaction.Put(key, {ValueOf(std::move(text)), old == nullptr ? 0 : old->expires_unix_ms});
}

int SetFlags(int flags, const Request& request) {
  return HasOption(request, 3, "get") ? flags | Command::kReads | Command::kTakes : flags;
}

}  // namespace

absl::Span<const Command> StringCommands() {
  using enum Command::Flags;
  constexpr Command::Keys kPairs = {1, -1, 2};
  static constexpr Command kCommands[] = {
      {"get", 2, kReads, kOneKey, Get},
      {"set", -3, kWrites | kAdds, kOneKey, Set, {}, SetFlags},
      {"setex", 4, kWrites | kAdds, kOneKey, SetWithExpiry<kInSeconds>},
      {"psetex", 4, kWrites | kAdds, kOneKey, SetWithExpiry<kInMs>},
      {"setnx", 3, kWrites | kAdds, kOneKey, MSetNx},
      {"getex", -2, kReads | kWrites, kOneKey, GetEx},
      {"getdel", 2, kReads | kWrites | kTakes, kOneKey, GetDel},
      {"getset", 3, kReads | kWrites | kTakes | kAdds, kOneKey, GetSet},
      {"mget", -2, kReads, kAllKeys, MGet},
      {"mset", -3, kWrites | kAdds, kPairs, MSet},
      {"msetnx", -3, kWrites | kAdds, kPairs, MSetNx},
      {"append", 3, kWrites | kAdds, kOneKey, Append},
      {"strlen", 2, kReads, kOneKey, StrLen},
      {"getrange", 4, kReads, kOneKey, GetRange},
      {"substr", 4, kReads, kOneKey, GetRange},
      {"setrange", 4, kWrites | kAdds, kOneKey, SetRange},
      {"incr", 2, kWrites | kAdds, kOneKey, [](const Call& call) { Add(call, 1); }},
      {"decr", 2, kWrites | kAdds, kOneKey, [](const Call& call) { Add(call, -1); }},
      {"incrby", 3, kWrites | kAdds, kOneKey, IncrBy},
      {"incrbyfloat", 3, kWrites | kAdds, kOneKey, IncrByFloat},
      {"decrby", 3, kWrites | kAdds, kOneKey, DecrBy},
  };
  return kCommands;
}

}  // namespace lamppost::kv::redis
