#include "clients/cli/bulk/redis_reader.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "absl/types/span.h"
#include "clients/cli/bulk/bulk_commands.h"
#include "clients/cpp/client.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/common/text.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/core/value/map_value.h"
#include "services/kv/redis/databases.h"

namespace lamppost::cli {
namespace {

// The replies of one pipeline. They fit into the buffer that Redis has for each client anyway.
constexpr size_t kFetchBytesMax = size_t{16} << 10;
// More than the protocol adds to a value with its expiries, and to a field.
constexpr size_t kKeyFramingBytes = 48;
constexpr size_t kFieldFramingBytes = 32;
// The fields that Redis visits for one pipeline, while its other clients wait.
constexpr size_t kVisitedFieldsMax = 10'000;
// More than Redis needs for a field besides its bytes, even in a sparse hash table.
constexpr size_t kRedisFieldOverheadBytesMax = 256;
// PTTL, the value, and PTTL again.
constexpr size_t kCommandsPerFetch = 3;

std::string Rejected(const RedisReply& error) {
  return absl::StrCat("Redis has answered: ", error.text);
}

std::string ValueTooLarge(size_t bytes, size_t bytes_max) {
  return absl::StrCat("too large: a value has ", bytes, " bytes, more than ", bytes_max);
}

std::string MapTooLarge(absl::string_view type) {
  return absl::StrCat("too large: the ", type, " has more than ", kv::kMapBytesMax, " bytes");
}

kv::v1::Value TextOrData(const std::string& bytes) {
  return IsUtf8(bytes) ? client::TextValue(bytes) : client::DataValue(bytes);
}

// `reply`: of GET, HGETALL or SMEMBERS.
kv::v1::Value ValueOfReply(const std::string& type, const RedisReply& reply) {
  if (type == "string") return TextOrData(reply.text);
  const std::vector<RedisReply>& words = reply.elements;
  kv::v1::Value value;
  if (type == "set") {
    for (const RedisReply& member : words)
      value.mutable_set()->add_members(kv::redis::StoredField(member.text));
    return value;
  }
  auto& fields = *value.mutable_map()->mutable_fields();
  for (size_t i = 0; i + 1 < words.size(); i += 2)
    fields[kv::redis::StoredField(words[i].text)] = TextOrData(words[i + 1].text);
  return value;
}

// Returns why a node would reject the value, or an empty text.
std::string SizeProblem(const std::string& type, const kv::v1::Value& value, size_t value_bytes_max) {
  const size_t bytes = ValueBytes(value);
  if (type == "string") return bytes > value_bytes_max ? ValueTooLarge(bytes, value_bytes_max) : "";
  if (bytes > kv::kMapBytesMax) return MapTooLarge(type);
  for (const auto& [name, field] : value.map().fields()) {
    if (ValueBytes(field) > value_bytes_max) return ValueTooLarge(ValueBytes(field), value_bytes_max);
  }
  return "";
}

// Whether two replies of PTTL, at most `elapsed` apart, show the same expiry.
bool IsSameExpiry(int64_t first_ms, int64_t second_ms, absl::Duration elapsed) {
  if (first_ms < 0 || second_ms < 0) return first_ms == second_ms;
  return second_ms <= first_ms && first_ms - second_ms <= absl::ToInt64Milliseconds(elapsed) + 1;
}

// Converts the replies of one fetch. Returns nothing if the key has been deleted or has expired since the
// scan.
std::optional<RedisEntry> EntryOfReplies(const std::string& type, absl::Span<const RedisReply> replies,
                                         absl::Time now, size_t value_bytes_max) {
  constexpr int64_t kNoKey = -2;                                             // From PTTL.
  constexpr absl::Time kExpiryMax = absl::FromUnixSeconds(253'402'300'799);  // The end of the year 9999.
  for (const RedisReply& reply : replies) {
    if (reply.is_error) return RedisEntry{{}, Rejected(reply)};
  }
  const int64_t ttl_ms = replies[0].integer;
  const RedisReply& value = replies[1];
  if (ttl_ms == kNoKey || (type == "string" ? value.is_nil : value.elements.empty())) return std::nullopt;
  RedisEntry entry;
  *entry.put.mutable_value() = ValueOfReply(type, value);
  entry.problem = SizeProblem(type, entry.put.value(), value_bytes_max);
  // An absolute time, so that a slow node or a retry does not extend the life of the key.
  if (ttl_ms >= 0)
    client::SetExpiresAt(std::min(now + absl::Milliseconds(ttl_ms), kExpiryMax),
                         entry.put.mutable_expires_at());
  return entry;
}

}  // namespace

absl::StatusOr<std::vector<RedisEntry>> RedisReader::Next() {
  LAMPPOST_CHECK(!IsDone(), "the database has been read");
  if (keys_.empty()) {
    absl::Status status = Scan();
    if (status.ok()) status = ReadTypes();
    if (status.ok()) status = ReadLengths();
    if (status.ok()) status = ReadMemoryUsage();
    if (!status.ok()) return status;
  }
  std::vector<Key> keys;
  for (size_t bytes = 0; !keys_.empty(); keys_.pop_front()) {
    const Key& key = keys_.front();
    bytes += kKeyFramingBytes + (key.problem.empty() ? key.bytes + key.fields * kFieldFramingBytes : 0);
    if (bytes > kFetchBytesMax && !keys.empty()) break;
    keys.push_back(std::move(keys_.front()));
  }
  return Fetch(keys);
}

absl::Status RedisReader::Scan() {
  absl::StatusOr<RedisReply> reply =
      redis_->Call({"SCAN", cursor_, "COUNT", absl::StrCat(kBatchOperationsMax)});
  if (!reply.ok()) return reply.status();
  if (reply->elements.size() != 2)
    return MakeError(absl::StatusCode::kInternal, reasons::kBadAnswer, "the reply to SCAN is malformed");
  cursor_ = reply->elements[0].text;
  is_scanned_ = cursor_ == "0";
  for (RedisReply& name : reply->elements[1].elements) {
    const size_t stored_bytes = kv::redis::StoredKey(database_, name.text).size();
    Key& key = keys_.emplace_back(Key{std::move(name.text)});
    if (database_ >= kv::redis::kDatabases) {
      key.problem = absl::StrCat("a node has only the databases 0 to ", kv::redis::kDatabases - 1);
    } else if (stored_bytes > kv::kKeyBytesMax) {
      key.problem =
          absl::StrCat("too long: the key has ", stored_bytes, " bytes, more than ", kv::kKeyBytesMax);
    }
  }
  return absl::OkStatus();
}

absl::Status RedisReader::ReadTypes() {
  const absl::Status status = AskForEachKey(
      [](const Key& key) {
        return RedisCommand{"TYPE", key.name};
      },
      [](const RedisReply& reply, Key* key) {
        key->type = reply.text;
        if (key->type != "string" && key->type != "hash" && key->type != "set")
          key->problem = reply.is_error ? Rejected(reply) : absl::StrCat("unsupported type: ", key->type);
      });
  std::erase_if(keys_, [](const Key& key) { return key.type == "none"; });  // Deleted since the scan.
  return status;
}

absl::Status RedisReader::ReadLengths() {
  return AskForEachKey(
      [](const Key& key) {
        return RedisCommand{key.type == "string" ? "STRLEN"
                            : key.type == "hash" ? "HLEN"
                                                 : "SCARD",
                            key.name};
      },
      [this](const RedisReply& reply, Key* key) {
        const size_t length = static_cast<size_t>(reply.integer);
        if (reply.is_error) {
          key->problem = Rejected(reply);
        } else if (key->type == "string") {
          key->bytes = length;
          if (length > value_bytes_max_) key->problem = ValueTooLarge(length, value_bytes_max_);
        } else {
          key->fields = length;
          if (length > kv::kMapBytesMax / kv::Field::kOverheadBytes) key->problem = MapTooLarge(key->type);
        }
      });
}

// Redis has no command for the size of a hash or set, so its memory stands in. MEMORY USAGE visits all
// fields, and ReadLengths has limited their number. Only what is certainly too large gets a problem here.
absl::Status RedisReader::ReadMemoryUsage() {
  return AskForEachKey(
      [](const Key& key) {
        return key.type == "string" ? RedisCommand()
                                    : RedisCommand{"MEMORY", "USAGE", key.name, "SAMPLES", "0"};
      },
      [](const RedisReply& reply, Key* key) {
        // Some providers disable the command. Then only the fetch shows the size.
        key->bytes = reply.is_error ? kv::kMapBytesMax : static_cast<size_t>(reply.integer);
        // An allocator can double the size of a value.
        if (key->bytes > 2 * kv::kMapBytesMax + key->fields * kRedisFieldOverheadBytesMax)
          key->problem = MapTooLarge(key->type);
      });
}

// Redis runs the commands that arrive together without a pause. A long pipeline can arrive in parts, so
// another client may write between a key's PTTL and its value.
//
//   several keys  A second PTTL follows each value. If it differs, the key is fetched again, alone.
//   one key       Both commands arrive together. Nothing follows the value, because Redis would evict keys
//                 before the next command to make up for a large reply.
absl::StatusOr<std::vector<RedisEntry>> RedisReader::Fetch(const std::vector<Key>& keys) {
  const bool is_alone = keys.size() == 1;
  std::vector<RedisCommand> commands;
  for (const Key& key : keys) {
    if (!key.problem.empty()) continue;
    commands.push_back({"PTTL", key.name});
    commands.push_back({key.type == "string" ? "GET"
                        : key.type == "hash" ? "HGETALL"
                                             : "SMEMBERS",
                        key.name});
    if (!is_alone) commands.push_back({"PTTL", key.name});
  }
  const absl::StatusOr<std::vector<RedisReply>> replies = redis_->Pipeline(commands);
  if (!replies.ok()) return replies.status();
  const absl::Time now = redis_->last_sent();
  const absl::Duration elapsed = absl::Now() - now;
  absl::Span<const RedisReply> rest = *replies;
  std::vector<RedisEntry> entries;
  for (const Key& key : keys) {
    std::optional<RedisEntry> entry = RedisEntry{{}, key.problem};
    if (key.problem.empty()) {
      const absl::Span<const RedisReply> own = rest.subspan(0, kCommandsPerFetch);
      rest.remove_prefix(own.size());
      if (!is_alone && !IsSameExpiry(own.front().integer, own.back().integer, elapsed)) {
        keys_.emplace_back(key).bytes = kFetchBytesMax;  // Fills a pipeline.
        continue;
      }
      entry = EntryOfReplies(key.type, own, now, value_bytes_max_);
    }
    if (!entry) continue;
    entry->put.set_key(kv::redis::StoredKey(database_, key.name));
    entries.push_back(*std::move(entry));
  }
  return entries;
}

absl::Status RedisReader::AskForEachKey(const std::function<RedisCommand(const Key&)>& command_for,
                                        const std::function<void(const RedisReply&, Key*)>& take) {
  for (auto key = keys_.begin(); key != keys_.end();) {
    std::vector<Key*> asked;
    std::vector<RedisCommand> commands;
    for (size_t fields = 0; key != keys_.end() && fields < kVisitedFieldsMax; ++key) {
      RedisCommand command = key->problem.empty() ? command_for(*key) : RedisCommand();
      if (command.empty()) continue;
      fields += key->fields;
      asked.push_back(&*key);
      commands.push_back(std::move(command));
    }
    const absl::StatusOr<std::vector<RedisReply>> replies = redis_->Pipeline(commands);
    if (!replies.ok()) return replies.status();
    for (size_t i = 0; i < asked.size(); ++i) take((*replies)[i], asked[i]);
  }
  return absl::OkStatus();
}

}  // namespace lamppost::cli
