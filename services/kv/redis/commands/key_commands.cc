// The commands on keys, their expiries and whole databases.

#include <algorithm>
#include <limits>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/redis/commands/collection_command.h"
#include "services/kv/redis/commands/environment.h"

namespace lamppost::kv::redis {
namespace {

// Above the store's own keys, which begin with NUL.
constexpr absl::string_view kFirstClientKey = "\x01";
// A step of SCAN or FLUSHDB skips at most this many deleted and expired keys.
constexpr size_t kSkipsMax = 4000;
constexpr size_t kFlushedKeysMax = 4000;  // In one step.
constexpr size_t kTurnVisitsMax = 10'000;

void Del(const Call& call) {
  int64_t deleted = 0;
  for (size_t i = 1; i < call.request.size(); ++i) {
    const std::string key = call.Key(i);
    const bool exists = call.transaction.Exists(key);
    if (exists) ++deleted;
    if (exists || !call.transaction.IsAbsentEverywhere(key)) call.transaction.Delete(key);
  }
  call.reply.Integer(deleted);
}

// Also TOUCH, because each command that names a key counts as its use.
void Exists(const Call& call) {
  int64_t found = 0;
  for (size_t i = 1; i < call.request.size(); ++i) found += call.transaction.Exists(call.Key(i)) ? 1 : 0;
  call.reply.Integer(found);
}

void Type(const Call& call) {
  const std::optional<Value::Kind> kind = call.transaction.KindOf(call.Key(1));
  call.reply.Simple(kind ? TypeOf(*kind) : "none");
}

template <bool kOnlyIfAbsent>
void Rename(const Call& call) {
  const std::string from = call.Key(1);
  const std::string to = call.Key(2);
  if (!call.transaction.KindOf(from)) return call.reply.Error("ERR no such key");
  if (kOnlyIfAbsent && call.transaction.Exists(to)) return call.reply.Integer(0);
  if (from != to) {
    call.transaction.Copy(from, to);
    call.transaction.Delete(from);
  }
  if (kOnlyIfAbsent) return call.reply.Integer(1);
  call.reply.Ok();
}

// Replies with an error if the argument is no database.
std::optional<int> ParseDatabase(const Call& call, size_t index) {
  using Range = std::numeric_limits<int32_t>;
  const std::optional<int64_t> number = call.IntegerIn(index, Range::min(), Range::max());
  if (number && *number >= 0 && *number < kDatabases) return static_cast<int>(*number);
  if (number) call.reply.Error("ERR DB index is out of range");
  return std::nullopt;
}

void Copy(const Call& call) {
  bool replaces = false;
  std::optional<int> database = call.database;
  for (size_t i = 3; i < call.request.size(); ++i) {
    if (call.Is(i, "replace")) {
      replaces = true;
    } else if (!call.Is(i, "db") || ++i == call.request.size()) {
      return call.reply.Error(kSyntaxError);
    } else if (database = ParseDatabase(call, i); !database) {
      return;
    }
  }
  const std::string from = call.Key(1);
  const std::string to = StoredKey(*database, call.request[2]);
  if (from == to) return call.reply.Error("ERR source and destination objects are the same");
  const bool copies = call.transaction.KindOf(from) && (replaces || !call.transaction.Exists(to));
  if (copies) call.transaction.Copy(from, to);
  call.reply.Integer(copies ? 1 : 0);
}

template <ExpiryForm kForm>
void Expire(const Call& call) {
  bool if_none = false;
  bool if_some = false;
  bool if_later = false;
  bool if_earlier = false;
  for (size_t i = 3; i < call.request.size(); ++i) {
    if (call.Is(i, "nx")) {
      if_none = true;
    } else if (call.Is(i, "xx")) {
      if_some = true;
    } else if (call.Is(i, "gt")) {
      if_later = true;
    } else if (call.Is(i, "lt")) {
      if_earlier = true;
    } else {
      return call.reply.Error(absl::StrCat("ERR Unsupported option ", call.request[i].c_str()));
    }
  }
  if (if_none && (if_some || if_later || if_earlier))
    return call.reply.Error("ERR NX and XX, GT or LT options at the same time are not compatible");
  if (if_later && if_earlier)
    return call.reply.Error("ERR GT and LT options at the same time are not compatible");
  const std::optional<uint64_t> wanted = ParseExpiry(call, 2, kForm, std::numeric_limits<int64_t>::min());
  if (!wanted) return;
  const std::string key = call.Key(1);
  const Transaction::Item* const item = call.transaction.Find(key);
  if (item == nullptr) return call.reply.Integer(0);
  const bool has_expiry = item->expires_unix_ms != 0;
  const uint64_t present = has_expiry ? item->expires_unix_ms : UINT64_MAX;
  const bool is_rejected = (if_none && has_expiry) || (if_some && !has_expiry) ||
                           (if_later && *wanted <= present) || (if_earlier && *wanted >= present);
  if (!is_rejected) call.transaction.SetExpiry(key, *wanted);
  call.reply.Integer(is_rejected ? 0 : 1);
}

template <ExpiryForm kForm>
void Ttl(const Call& call) {
  const Transaction::Item* const item = call.transaction.Find(call.Key(1));
  if (item == nullptr) return call.reply.Integer(-2);
  if (item->expires_unix_ms == 0) return call.reply.Integer(-1);
  const auto ms =
      static_cast<int64_t>(item->expires_unix_ms - (kForm.is_relative ? call.transaction.now_unix_ms() : 0));
  call.reply.Integer((ms + kForm.unit_ms / 2) / kForm.unit_ms);
}

void Persist(const Call& call) {
  const std::string key = call.Key(1);
  const Transaction::Item* const item = call.transaction.Find(key);
  call.reply.Integer(item != nullptr && item->expires_unix_ms != 0 ? 1 : 0);
  call.transaction.SetExpiry(key, 0);
}

KeyRange KeysOfDatabase(int database) {
  return database == 0 ? KeyRange{std::string(kFirstClientKey), std::string(kElementKeyPrefix)}
                       : KeysWithPrefix(DatabasePrefix(database));
}

// As Transaction::Scan, for the keys of a database from the stored key `start` on. `visit` gets their names.
// The keys of the other databases lie between those of database 0, whose scan jumps over them.
std::optional<std::string> ScanDatabase(Transaction* transaction, int database, const std::string& start,
                                        size_t visits_max, Transaction::Visit visit) {
  KeyRange range = KeysOfDatabase(database);
  if (start < range.end) range.start = std::max(range.start, start);
  while (true) {
    std::optional<int> other;
    std::optional<std::string> next = transaction->Scan(
        range, visits_max, [&](absl::string_view stored, Value::Kind kind, uint64_t expires_unix_ms) {
          std::optional<DatabaseKey> key = ParseStoredKey(stored);
          if (!key) return true;
          if (key->database == database) return visit(key->name, kind, expires_unix_ms);
          other = key->database;
          return false;
        });
    if (!other) return next;
    range.start = KeysWithPrefix(DatabasePrefix(*other)).end;
  }
}

// As ScanDatabase, from ScanState::position on, which it advances; it is empty at the end of the database.
// Pauses the command when the turn is over, but not before it has made progress.
void ScanInTurn(const Call& call, int database, size_t visits_max, Transaction::Visit visit) {
  constexpr size_t kKeysForAClockReading = 8;
  ScanState& scan = call.scan;
  size_t keys = 0;
  const auto visit_in_turn = [&](absl::string_view name, Value::Kind kind, uint64_t expires_unix_ms) {
    scan.is_paused = ++keys % kKeysForAClockReading == 0 && call.turn.IsOver();
    return !scan.is_paused && visit(name, kind, expires_unix_ms);
  };
  scan.position =
      ScanDatabase(&call.transaction, database, scan.position, visits_max, visit_in_turn).value_or("");
}

// The same until the end of the database. Deleted keys end a turn, too. Returns false after a pause.
bool ScanToEnd(const Call& call, int database, Transaction::Visit visit) {
  ScanInTurn(call, database, call.turn.end_ms ? kTurnVisitsMax : SIZE_MAX, visit);
  call.scan.is_paused = !call.scan.position.empty();
  return !call.scan.is_paused;
}

// Returns whether the matches still fit into a reply.
bool AddMatch(const Call& call, absl::string_view name) {
  Reply(&call.scan.matches, Resp::k2).Bulk(name);
  ++call.scan.match_count;
  return call.scan.matches.size() <= call.reply.bytes_max();
}

void Keys(const Call& call) {
  if (!CheckPattern(call, call.request[1])) return;
  NameFilter filter(call, call.request[1]);
  bool fits = true;
  const auto visit = [&](absl::string_view name, Value::Kind, uint64_t) {
    if (filter.Matches(name)) fits = AddMatch(call, name);
    return fits;
  };
  if (ScanToEnd(call, call.database, visit))
    return call.reply.Array(call.scan.match_count, call.scan.matches);
  if (fits) return;
  call.scan.is_paused = false;
  call.reply.Error("ERR too many keys match for one reply; use SCAN");
}

// Sets ScanState::position to the key of the cursor. If that key is gone, the scan starts over, because SCAN
// may repeat keys but must not miss any. Returns false after a pause.
bool FindCursor(const Call& call, uint64_t cursor) {
  ScanState& scan = call.scan;
  if (cursor == 0 || !scan.position.empty()) return true;
  if (!scan.search)
    scan.search = call.environment().cursors.Search(cursor, call.database, KeysOfDatabase(call.database));
  const auto may_continue = [&](size_t bytes) {
    call.transaction.NoteProgress(1 + bytes / Transaction::kBytesInAStep);
    return call.transaction.status().ok() && !call.turn.IsOver();
  };
  call.transaction.Fail(scan.search->Continue(*call.turn.store, may_continue));
  scan.position = scan.search->key();
  scan.is_paused = !scan.search->IsOver();
  if (!scan.is_paused && scan.position.empty()) scan.position = KeysOfDatabase(call.database).start;
  return !scan.is_paused;
}

void Scan(const Call& call) {
  const std::optional<uint64_t> cursor = ParseCursor(call, 1);
  if (!cursor) return;
  const std::optional<ScanOptions> options = ParseScanOptions(call, 1);
  if (!options) return;
  NameFilter filter(call, options->pattern);
  if (!FindCursor(call, *cursor)) return;
  ScanState& scan = call.scan;
  const auto visit = [&](absl::string_view name, Value::Kind kind, uint64_t) {
    if (scan.key_count++ == options->count) return false;
    const bool has_type = !options->type || absl::EqualsIgnoreCase(*options->type, TypeOf(kind));
    return !has_type || !filter.Matches(name) || AddMatch(call, name);
  };
  ScanInTurn(call, call.database, options->count + kSkipsMax, visit);
  if (scan.is_paused) return;
  call.reply.Array(2);
  call.reply.Bulk(absl::StrCat(
      scan.position.empty() ? 0 : call.environment().cursors.Next(*cursor, call.database, scan.position)));
  call.reply.Array(scan.match_count, scan.matches);
}

void DbSize(const Call& call) {
  call.reply.Integer(call.transaction.CountKeys().Of(call.database).keys);
}

// The store cannot find a key by its rank. So each call passes a random number of keys behind the previous
// result, and starts over at the end. All keys come equally often, but in a large database they come in
// ascending order.
void RandomKey(const Call& call) {
  constexpr int64_t kSkippedKeysMax = 1000;
  ScanState& scan = call.scan;
  if (!scan.skips) {
    const int64_t keys = call.transaction.CountKeys().Of(call.database).keys;
    if (keys <= 0) return call.reply.Null();
    scan.skips = RandomBelow(std::min(keys, kSkippedKeysMax));
    scan.position = call.environment().cursors.SamplePosition(call.database);
  }
  std::optional<std::string> found;
  const auto visit = [&](absl::string_view name, Value::Kind, uint64_t) {
    if (scan.key_count++ == *scan.skips) found = std::string(name);
    return !found;
  };
  // Here, match_count counts the passes over the database: from the previous result, and then from the start.
  for (; scan.match_count < 2 && !found; ++scan.match_count) {
    if (!ScanToEnd(call, call.database, visit) && !found) return;
  }
  scan.is_paused = false;
  if (!found) return call.reply.Null();
  call.environment().cursors.SetSamplePosition(call.database, scan.position + '\x01');
  call.reply.Bulk(*found);
}

// Estimates the size of a key as it is stored, before compression.
void Memory(const Call& call) {
  constexpr uint64_t kBytesForARecord = 24;
  if (Subcommand subcommand(call.request); !subcommand.Is("usage", -3)) return subcommand.Reject(&call.reply);
  const bool has_samples = call.request.size() == 5 && call.Is(3, "samples");
  if (call.request.size() > 3 && !has_samples) return call.reply.Error(kSyntaxError);
  const std::optional<int64_t> samples_max = has_samples ? call.Integer(4) : 5;
  if (!samples_max) return;
  if (*samples_max < 0) return call.reply.Error(kSyntaxError);
  const std::string key = call.Key(2);
  const Transaction::Item* const item = call.transaction.Find(key);
  if (item == nullptr) return call.reply.Null();
  uint64_t bytes = kBytesForARecord + key.size() + item->value.bytes.size();
  if (IsCollection(item->value.kind)) {
    const Collection* const collection = call.transaction.Open(key, item->value.kind);
    int64_t samples = 0;
    uint64_t sampled_bytes = 0;
    collection->Walk(Order::kNatural, collection->CountedRange(), Direction::kForward,
                     [&](const Collection::Element& element) {
                       sampled_bytes += kBytesForARecord + key.size() + element.name().size() +
                                        element.value().bytes.size();
                       return ++samples != *samples_max;
                     });
    if (samples > 0) bytes += sampled_bytes * collection->size() / samples;
  }
  call.reply.Integer(static_cast<int64_t>(bytes));
}

// Deletes the keys that this node has. Outside of MULTI, each step is an event of its own.
template <bool kAllDatabases>
void Flush(const Call& call) {
  const bool has_mode = call.request.size() == 2 && (call.Is(1, "sync") || call.Is(1, "async"));
  if (call.request.size() > 1 && !has_mode) return call.reply.Error(kSyntaxError);
  const bool has_steps = call.continue_at != nullptr;
  // Expired values stay while a member is away or full, and then only a deletion frees their space.
  if (has_steps) call.transaction.ScanToDelete();
  const std::string start = std::max(has_steps ? *call.continue_at : "", std::string(kFirstClientKey));
  const size_t visits_max = has_steps ? kFlushedKeysMax + kSkipsMax : SIZE_MAX;
  std::vector<std::string> keys;
  const auto add = [&](absl::string_view key, Value::Kind, uint64_t) {
    // A primary copies the deleted values into its undo log.
    constexpr size_t kStepBytesMax = size_t{4} << 20;
    const bool is_full = keys.size() == kFlushedKeysMax ||
                         call.transaction.scanned_bytes() + call.transaction.scratch_bytes() > kStepBytesMax;
    if (has_steps && is_full && !keys.empty()) return false;
    if (key != kScriptsKey) call.Keep(keys.emplace_back(key));
    return true;
  };
  const std::optional<std::string> next =
      kAllDatabases ? call.transaction.Scan({start, ""}, visits_max, add)
                    : ScanDatabase(&call.transaction, call.database, start, visits_max,
                                   [&](absl::string_view name, Value::Kind kind, uint64_t) {
                                     return add(StoredKey(call.database, name), kind, 0);
                                   });
  for (const std::string& key : keys) call.transaction.Delete(key);
  if (has_steps) *call.continue_at = next.value_or("");
  if (!next) call.reply.Ok();
}

void Select(const Call& call) {
  const std::optional<int> database = ParseDatabase(call, 1);
  if (!database) return;
  call.database = *database;
  call.reply.Ok();
}

int SortFlags(int flags, const Request& request) {
  return HasOption(request, 2, "store") ? flags | Command::kWrites : flags;
}

}  // namespace

absl::Span<const Command> KeyCommands() {
  using enum Command::Flags;
  static constexpr Command kCommands[] = {
      {"del", -2, kWrites, kAllKeys, Del},
      {"unlink", -2, kWrites, kAllKeys, Del},
      {"exists", -2, kReads, kAllKeys, Exists},
      {"touch", -2, kReads, kAllKeys, Exists},
      {"type", 2, kReads, kOneKey, Type},
      {"rename", 3, kReads | kWrites, kTwoKeys, Rename<false>},
      {"renamenx", 3, kReads | kWrites, kTwoKeys, Rename<true>},
      {"copy", -3, kReads | kWrites | kAdds, kTwoKeys, Copy},
      {"sort", -2, kReads | kScans | kAdds | kMovableKeys, kOneKey, Sort, {}, SortFlags},
      {"sort_ro", -2, kReads | kScans | kMovableKeys, kOneKey, Sort},
      {"memory", -2, kReads, {}, Memory, "usage:-3"},
      {"randomkey", 1, kReads | kScans, {}, RandomKey},
      {"expire", -3, kWrites, kOneKey, Expire<kInSeconds>},
      {"pexpire", -3, kWrites, kOneKey, Expire<kInMs>},
      {"expireat", -3, kWrites, kOneKey, Expire<kAtSeconds>},
      {"pexpireat", -3, kWrites, kOneKey, Expire<kAtMs>},
      {"ttl", 2, kReads, kOneKey, Ttl<kInSeconds>},
      {"pttl", 2, kReads, kOneKey, Ttl<kInMs>},
      {"expiretime", 2, kReads, kOneKey, Ttl<kAtSeconds>},
      {"pexpiretime", 2, kReads, kOneKey, Ttl<kAtMs>},
      {"persist", 2, kWrites, kOneKey, Persist},
      {"keys", 2, kReads | kScans, {}, Keys},
      {"scan", -2, kReads | kScans, {}, Scan},
      {"dbsize", 1, kReads | kScans, {}, DbSize},
      {"flushdb", -1, kWrites, {}, Flush<false>},
      {"flushall", -1, kWrites, {}, Flush<true>},
      {"select", 2, kSelects | kLoading, {}, Select},
  };
  return kCommands;
}

}  // namespace lamppost::kv::redis
