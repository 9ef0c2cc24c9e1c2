#include "clients/cli/bulk/redis_reader.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "absl/types/span.h"
#include "clients/cli/io/elements_json.h"
#include "clients/cpp/client.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/value/databases.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/redis/protocol/stream_entry.h"

namespace lamppost::cli {
namespace {

// The replies of one pipeline. They fit into the buffer that Redis has for each client anyway.
constexpr size_t kFetchBytesMax = size_t{16} << 10;
// Upper bounds for the bytes that the protocol adds to a value with its expiries, and to an element.
constexpr size_t kKeyFramingBytes = 48;
constexpr size_t kElementFramingBytes = 32;
// A larger collection comes in parts of about this size.
constexpr size_t kPartBytes = size_t{64} << 10;
constexpr size_t kPartElementsMax = 1000;
// The elements that Redis visits for one pipeline, while its other clients wait.
constexpr size_t kVisitedElementsMax = 10'000;
// An upper bound for the memory that Redis adds to an element, even if it is the only one of its key.
constexpr size_t kRedisOverheadBytesMax = size_t{16} << 10;
// The expiry, the value, and the expiry again.
constexpr size_t kCommandsPerFetch = 3;
constexpr int kAttemptsForAKeyMax = 3;

std::string AnswerText(const RedisReply& error) {
  return absl::StrCat("Redis replied: ", error.text);
}

struct RedisType {
  absl::string_view name;        // As TYPE returns it.
  kv::v1::ValueType collection;  // Unspecified for a string.
  const char* length;
  RedisCommand whole;  // Without the key, which follows the first word. Empty: always in parts.
  const char* part;
};

// Returns null for an unsupported type.
const RedisType* FindRedisType(absl::string_view name) {
  static const auto* const kTypes = new std::vector<RedisType>{
      {"string", kv::v1::VALUE_TYPE_UNSPECIFIED, "STRLEN", {"GET"}, ""},
      {"hash", kv::v1::VALUE_TYPE_MAP, "HLEN", {"HGETALL"}, "HSCAN"},
      {"set", kv::v1::VALUE_TYPE_SET, "SCARD", {"SMEMBERS"}, "SSCAN"},
      {"zset", kv::v1::VALUE_TYPE_SORTED_SET, "ZCARD", {"ZRANGE", "0", "-1", "WITHSCORES"}, "ZSCAN"},
      {"list", kv::v1::VALUE_TYPE_LIST, "LLEN", {"LRANGE", "0", "-1"}, "LRANGE"},
      {"stream", kv::v1::VALUE_TYPE_STREAM, "XLEN", {}, "XRANGE"}};
  const auto type = std::ranges::find(*kTypes, name, &RedisType::name);
  return type == kTypes->end() ? nullptr : &*type;
}

void AddElementsOfReply(const std::string& type, const RedisReply& reply, kv::v1::Elements* elements) {
  const std::vector<RedisReply>& words = reply.elements;
  const size_t step = type == "hash" || type == "zset" ? 2 : 1;
  for (size_t i = 0; i + step <= words.size(); i += step) {
    if (type == "stream" && words[i].elements.size() != 2) continue;  // A pending entry.
    kv::v1::Element* const element = elements->add_elements();
    if (type == "hash" || type == "set") element->set_name(kv::StoredField(words[i].text));
    if (type == "zset") element->set_name(words[i].text);
    if (type != "set" && type != "stream") *element->mutable_value() = TextOrData(words[i + step - 1].text);
    if (type != "stream") continue;
    std::vector<std::string> fields_and_values;
    for (const RedisReply& word : words[i].elements[1].elements) fields_and_values.push_back(word.text);
    element->set_name(words[i].elements[0].text);
    element->mutable_value()->set_data(kv::redis::EncodeStreamEntry(fields_and_values));
  }
}

// Returns nothing after the highest id. Before Redis 6.2, XRANGE cannot exclude its start.
std::optional<std::string> NextStreamId(absl::string_view id) {
  const absl::uint128 next = kv::ParseStreamIdText(id).value_or(absl::Uint128Max()) + 1;
  return next == 0 ? std::nullopt : std::make_optional(kv::StreamIdText(next));
}

// Whether two replies of PEXPIRETIME, or of PTTL at most `elapsed` apart, show the same expiry.
bool IsSameExpiry(int64_t first_ms, int64_t second_ms, bool is_absolute, absl::Duration elapsed) {
  if (is_absolute || first_ms < 0 || second_ms < 0) return first_ms == second_ms;
  return second_ms <= first_ms && first_ms - second_ms <= absl::ToInt64Milliseconds(elapsed) + 1;
}

size_t HashOf(const RedisReply& element) {
  return std::hash<std::string>()(element.text);
}

// Whether the earlier parts of a key can expire at the nodes although the key lives on. A later part extends
// their expiry if it arrives in time, but cannot remove it.
bool OutlivesEarlierParts(absl::Time expiry, absl::Time earlier_expiry) {
  constexpr absl::Duration kImprecision = absl::Seconds(1);  // Of an expiry that comes from PTTL.
  constexpr absl::Duration kTimeToArrive = absl::Minutes(1);
  if (earlier_expiry == absl::InfiniteFuture() || expiry <= earlier_expiry + kImprecision) return false;
  return expiry == absl::InfiniteFuture() || earlier_expiry < absl::Now() + kTimeToArrive;
}

}  // namespace

absl::StatusOr<std::vector<RedisEntry>> RedisReader::Next() {
  LAMPPOST_CHECK(!IsDone(), "the database has been read");
  absl::StatusOr<std::vector<RedisEntry>> entries = FetchNext();
  if (!entries.ok()) return entries;
  if (absl::Status status = FindFieldExpiries(&*entries); !status.ok()) return status;
  return entries;
}

absl::StatusOr<std::vector<RedisEntry>> RedisReader::FetchNext() {
  if (keys_.empty()) {
    absl::Status status = cursor_ == "0" ? ChooseExpiryCommand() : absl::OkStatus();
    if (status.ok()) status = Scan();
    if (status.ok()) status = ReadTypes();
    if (status.ok()) status = ReadLengths();
    if (status.ok()) status = ReadMemoryUsage();
    if (!status.ok()) return status;
  }
  if (!keys_.empty() && keys_.front().position) return FetchPart();
  std::vector<Key> keys;
  for (size_t bytes = 0; !keys_.empty() && !keys_.front().position; keys_.pop_front()) {
    const Key& key = keys_.front();
    bytes += kKeyFramingBytes + (key.problem.empty() ? key.bytes + key.elements * kElementFramingBytes : 0);
    if (bytes > kFetchBytesMax && !keys.empty()) break;
    keys.push_back(std::move(keys_.front()));
  }
  return Fetch(keys);
}

// PEXPIRETIME is exact to the millisecond. PTTL also works before Redis 7, and with a wrong clock.
absl::Status RedisReader::ChooseExpiryCommand() {
  const absl::StatusOr<std::optional<absl::Duration>> lead = redis_->ClockLead();
  if (!lead.ok()) return lead.status();
  const absl::StatusOr<std::vector<RedisReply>> probe = redis_->Pipeline({{"PEXPIRETIME", ""}});
  if (!probe.ok()) return probe.status();
  is_absolute_ = *lead == absl::ZeroDuration() && !probe->front().is_error;
  return absl::OkStatus();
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
    const size_t bytes = name.text.size();
    Key& key = keys_.emplace_back(Key{std::move(name.text)});
    if (database_ >= kv::kDatabases) {
      key.problem = absl::StrCat("Lamppost supports only the databases 0 to ", kv::kDatabases - 1);
    } else if (bytes > kv::kKeyBytesMax) {
      key.problem = absl::StrCat("too long: the key has ", bytes, " bytes, more than ", kv::kKeyBytesMax);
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
        if (FindRedisType(key->type) == nullptr)
          key->problem = reply.is_error ? AnswerText(reply) : absl::StrCat("unsupported type: ", key->type);
      });
  std::erase_if(keys_, [](const Key& key) { return key.type == "none"; });  // Deleted since the scan.
  return status;
}

absl::Status RedisReader::ReadLengths() {
  return AskForEachKey(
      [](const Key& key) {
        return RedisCommand{FindRedisType(key.type)->length, key.name};
      },
      [this](const RedisReply& reply, Key* key) {
        const size_t length = static_cast<size_t>(reply.integer);
        if (reply.is_error) {
          key->problem = AnswerText(reply);
        } else if (key->type == "string") {
          key->bytes = length;
          if (length > value_bytes_max_) key->problem = ValueTooLarge(length, value_bytes_max_);
        } else {
          key->elements = length;
        }
      });
}

// Redis has no command for the size of a collection, so its memory stands in. MEMORY USAGE is exact up to
// kPartElementsMax elements. Only a collection that certainly has too large an element gets a problem here.
absl::Status RedisReader::ReadMemoryUsage() {
  return AskForEachKey(
      [](const Key& key) {
        return key.type == "string"
                   ? RedisCommand()
                   : RedisCommand{"MEMORY", "USAGE", key.name, "SAMPLES", absl::StrCat(kPartElementsMax)};
      },
      [this](const RedisReply& reply, Key* key) {
        // Some providers disable the command. Then only the fetch shows the size.
        key->bytes = reply.is_error ? key->elements * 1024 : static_cast<size_t>(reply.integer);
        const bool is_exact = key->elements > 0 && key->elements <= kPartElementsMax && key->type != "stream";
        // An element has a name and a value, and an allocator can double the size of both.
        if (is_exact && key->bytes / key->elements > 4 * value_bytes_max_ + kRedisOverheadBytesMax) {
          key->problem = absl::StrCat("too large: an element has more than ", value_bytes_max_, " bytes");
        } else if (key->type == "stream" || key->elements > kPartElementsMax || key->bytes > kPartBytes) {
          key->position = "0";
        }
      });
}

// Redis runs the commands that arrive together without a pause. A long pipeline can arrive in parts, so
// another client may write between a key's expiry and its value.
//
//   several keys  The expiry also follows each value. If it differs, the key is fetched again, alone.
//   one key       Both commands arrive together. Nothing follows the value, because Redis would evict keys
//                 before the next command to make up for a large reply.
absl::StatusOr<std::vector<RedisEntry>> RedisReader::Fetch(const std::vector<Key>& keys) {
  const bool is_alone = keys.size() == 1;
  std::vector<RedisCommand> commands;
  for (const Key& key : keys) {
    if (!key.problem.empty()) continue;
    commands.push_back(ExpiryCommand(key));
    RedisCommand& read = commands.emplace_back(FindRedisType(key.type)->whole);
    read.insert(read.begin() + 1, key.name);
    if (!is_alone) commands.push_back(ExpiryCommand(key));
  }
  const absl::StatusOr<std::vector<RedisReply>> replies = redis_->Pipeline(commands);
  if (!replies.ok()) return replies.status();
  const absl::Duration elapsed = absl::Now() - redis_->last_sent();
  absl::Span<const RedisReply> rest = *replies;
  std::vector<RedisEntry> entries;
  for (const Key& key : keys) {
    std::optional<RedisEntry> entry = RedisEntry{kv::StoredKey(database_, key.name), key.problem};
    if (key.problem.empty()) {
      const absl::Span<const RedisReply> own = rest.subspan(0, kCommandsPerFetch);
      rest.remove_prefix(own.size());
      if (!is_alone && !IsSameExpiry(own.front().integer, own.back().integer, is_absolute_, elapsed)) {
        keys_.emplace_back(key).bytes = kFetchBytesMax;  // Fills a pipeline.
        continue;
      }
      entry = EntryOf(key, own[0], own[1]);
    }
    if (entry) entries.push_back(*std::move(entry));
  }
  return entries;
}

absl::StatusOr<std::vector<RedisEntry>> RedisReader::FetchPart() {
  Key& key = keys_.front();
  const bool is_list = key.type == "list";
  const bool is_stream = key.type == "stream";
  const size_t count = !key.groups.empty()
                           ? kPartElementsMax
                           : std::clamp<size_t>(kPartBytes * key.elements / std::max<size_t>(key.bytes, 1), 1,
                                                kPartElementsMax);
  uint64_t offset = 0;
  RedisCommand read = {FindRedisType(key.type)->part, key.name, *key.position};
  if (is_list && absl::SimpleAtoi(*key.position, &offset)) read.push_back(absl::StrCat(offset + count - 1));
  if (is_stream) read.push_back("+");
  if (!is_list) read.insert(read.end(), {"COUNT", absl::StrCat(count)});
  if (!key.groups.empty())
    read = {"XPENDING", key.name, key.groups.front(), *key.position, "+", absl::StrCat(count)};
  std::vector<RedisCommand> commands = {ExpiryCommand(key)};
  if (offset > 0) commands.push_back({"LINDEX", key.name, absl::StrCat(offset - 1)});
  commands.push_back(std::move(read));
  const absl::StatusOr<std::vector<RedisReply>> replies = redis_->Pipeline(commands);
  if (!replies.ok()) return replies.status();
  const RedisReply& reply = replies->back();
  const bool has_cursor = !is_list && !is_stream && reply.elements.size() == 2;
  std::optional<RedisEntry> entry = EntryOf(key, (*replies)[0], has_cursor ? reply.elements[1] : reply);
  std::vector<RedisEntry> entries;
  if (!entry || !entry->problem.empty()) {
    // The nodes must not keep a part of the key.
    if (key.has_parts) {
      entries.push_back({.key = kv::StoredKey(database_, key.name), .part = LinePart::kInner});
      entries.back().operation.mutable_delete_()->set_key(entries.back().key);
    }
    if (entry) entries.push_back(*std::move(entry));
    keys_.pop_front();
    return entries;
  }
  const absl::Time expiry = ExpiryOf((*replies)[0]);
  const bool has_shifted =
      key.previous && offset > 0 && HashOf((*replies)[1]) != key.previous->last_element_hash;
  if (has_shifted || (key.previous && OutlivesEarlierParts(expiry, key.previous->expiry))) {
    if (++key.attempts <= kAttemptsForAKeyMax) {
      key.position = "0";
      key.previous.reset();
      key.groups.clear();
      return entries;
    }
    if (key.attempts == kAttemptsForAKeyMax + 1) {
      entry->differences.push_back(
          "kept changing while it was read, so elements may be missing or repeated; stop the application, "
          "and "
          "import again");
    }
  }
  kv::v1::Elements& elements = *entry->operation.mutable_load()->mutable_elements();
  const bool is_full = reply.elements.size() == count;
  key.position.reset();
  if (has_cursor && reply.elements[0].text != "0") key.position = reply.elements[0].text;
  if (is_list && is_full) key.position = absl::StrCat(offset + count);
  if (is_stream) {
    if (absl::Status status = ContinueStream(reply, count, &key, &*entry); !status.ok()) return status;
  }
  if (key.position) entry->part = LinePart::kInner;
  // A part can be empty. The last one is needed nevertheless, because it counts the key.
  if (elements.elements().empty() && !is_stream) entry->operation.Clear();
  key.has_parts |= entry->operation.has_load();
  if (entry->operation.has_load()) key.previous = {expiry, is_list ? HashOf(reply.elements.back()) : 0};
  if (key.has_parts) entries.push_back(*std::move(entry));
  if (!key.position) keys_.pop_front();
  return entries;
}

absl::Time RedisReader::ExpiryOf(const RedisReply& ttl) const {
  if (ttl.integer < 0) return absl::InfiniteFuture();
  return (is_absolute_ ? absl::UnixEpoch() : redis_->last_sent()) + absl::Milliseconds(ttl.integer);
}

uint64_t RedisReader::IdleSinceUnixMs(int64_t idle_ms) const {
  return static_cast<uint64_t>(std::max<int64_t>(absl::ToUnixMillis(redis_->last_sent()) - idle_ms, 0));
}

absl::Status RedisReader::ContinueStream(const RedisReply& reply, size_t count, Key* key, RedisEntry* entry) {
  const bool has_pending = !key->groups.empty();
  for (const RedisReply& item : reply.elements) {
    const std::vector<RedisReply>& row = item.elements;
    if (!has_pending || row.size() != 4) continue;
    AddGroupElement({kv::GroupElement::Kind::kPending, key->groups.front(), row[1].text,
                     kv::ParseStreamIdText(row[0].text).value_or(0), IdleSinceUnixMs(row[2].integer),
                     static_cast<uint64_t>(row[3].integer)},
                    entry->operation.mutable_load()->mutable_elements());
  }
  if (reply.elements.size() == count && !reply.elements.back().elements.empty())
    key->position = NextStreamId(reply.elements.back().elements[0].text);
  if (key->position) return absl::OkStatus();
  if (has_pending) {
    key->groups.pop_front();
  } else if (absl::Status status = AddCountersAndGroups(key, entry); !status.ok()) {
    return status;
  }
  if (!key->groups.empty()) key->position = "0";
  return absl::OkStatus();
}

absl::Status RedisReader::AddCountersAndGroups(Key* key, RedisEntry* entry) {
  const absl::StatusOr<std::vector<RedisReply>> replies = redis_->Pipeline({{"XINFO", "STREAM", key->name}});
  if (!replies.ok()) return replies.status();
  const RedisReply& info = replies->front();
  if (info.is_error) {
    entry->differences.push_back(
        absl::StrCat("may be missing its last id and consumer groups; ", Rejected("XINFO", info.text)));
  }
  // Before Redis 7, there is only the last id.
  kv::v1::StreamCounters& counters = *entry->operation.mutable_load()->mutable_elements()->mutable_stream();
  counters.set_last_id(info.Member("last-generated-id").text);
  counters.set_max_deleted_id(info.Member("max-deleted-entry-id").text);
  counters.set_entries_added(
      static_cast<uint64_t>(std::max(info.Member("entries-added").integer, info.Member("length").integer)));
  if (info.Member("pids-tracked").integer > 0)
    entry->differences.push_back(
        "loses the ids of its idempotent producers: Lamppost does not support IDMP in XADD");
  if (info.Member("groups").integer == 0) return absl::OkStatus();
  return AddGroups(key, entry);
}

// Reads the position of a group before its pending entries. If a consumer receives an entry in between, the
// copy repeats that entry instead of skipping it.
absl::Status RedisReader::AddGroups(Key* key, RedisEntry* entry) {
  using Kind = kv::GroupElement::Kind;
  const auto list = [&](const RedisCommand& command) -> absl::StatusOr<std::vector<RedisReply>> {
    absl::StatusOr<std::vector<RedisReply>> replies = redis_->Pipeline({command});
    if (!replies.ok()) return replies;
    if (replies->front().is_error)
      entry->differences.push_back("may be missing consumer groups or consumers; " +
                                   Rejected("XINFO", replies->front().text));
    return std::move(replies->front().elements);
  };
  kv::v1::Elements* const elements = entry->operation.mutable_load()->mutable_elements();
  const absl::StatusOr<std::vector<RedisReply>> groups = list({"XINFO", "GROUPS", key->name});
  if (!groups.ok()) return groups.status();
  for (const RedisReply& group : *groups) {
    const std::string& name = group.Member("name").text;
    const RedisReply& read = group.Member("entries-read");
    // Before Redis 7, the member is missing.
    const bool knows_count = !read.is_nil && !elements->stream().max_deleted_id().empty();
    AddGroupElement(
        {.kind = Kind::kGroup,
         .group = name,
         .id = kv::ParseStreamIdText(group.Member("last-delivered-id").text).value_or(0),
         .count = knows_count ? static_cast<uint64_t>(read.integer) : kv::GroupElement::kUnknownCount},
        elements);
    if (group.Member("pending").integer > 0) key->groups.push_back(name);
    const absl::StatusOr<std::vector<RedisReply>> consumers = list({"XINFO", "CONSUMERS", key->name, name});
    if (!consumers.ok()) return consumers.status();
    for (const RedisReply& consumer : *consumers) {
      AddGroupElement({.kind = Kind::kConsumer,
                       .group = name,
                       .consumer = consumer.Member("name").text,
                       .unix_ms = IdleSinceUnixMs(consumer.Member("idle").integer)},
                      elements);
    }
  }
  return absl::OkStatus();
}

absl::Status RedisReader::FindFieldExpiries(std::vector<RedisEntry>* entries) {
  std::vector<RedisEntry*> hashes;
  std::vector<RedisCommand> commands;
  for (RedisEntry& entry : *entries) {
    const kv::v1::Elements& fields = entry.operation.load().elements();
    if (!has_field_expiries_ || fields.type() != kv::v1::VALUE_TYPE_MAP || !entry.problem.empty()) continue;
    if (entry.key == hash_with_expiries_) continue;
    hashes.push_back(&entry);
    RedisCommand& command = commands.emplace_back(RedisCommand{
        "HPTTL", kv::ParseStoredKey(entry.key).value().name, "FIELDS", absl::StrCat(fields.elements_size())});
    for (const kv::v1::Element& field : fields.elements())
      command.push_back(kv::ParseStoredField(field.name()));
  }
  if (commands.empty()) return absl::OkStatus();
  const absl::StatusOr<std::vector<RedisReply>> replies = redis_->Pipeline(commands);
  if (!replies.ok()) return replies.status();
  for (size_t i = 0; i < hashes.size() && has_field_expiries_; ++i) {
    const RedisReply& reply = (*replies)[i];
    if (reply.is_error && !absl::StartsWith(reply.text, "WRONGTYPE")) has_field_expiries_ = false;
    if (!has_field_expiries_ && !reply.IsUnknownCommand()) {
      hashes[i]->differences.push_back(
          absl::StrCat("this and further hashes may be missing the expiries of their fields; ",
                       Rejected("HPTTL", reply.text)));
    }
    if (std::ranges::any_of(reply.elements, [](const RedisReply& ttl) { return ttl.integer >= 0; })) {
      hashes[i]->differences.push_back("loses the expiries of its fields: Lamppost expires only whole keys");
      hash_with_expiries_ = hashes[i]->key;
    }
  }
  return absl::OkStatus();
}

std::optional<RedisEntry> RedisReader::EntryOf(const Key& key, const RedisReply& ttl,
                                               const RedisReply& value) const {
  constexpr int64_t kNoKey = -2;                                             // As the expiry.
  constexpr absl::Time kExpiryMax = absl::FromUnixSeconds(253'402'300'799);  // The end of the year 9999.
  RedisEntry entry{kv::StoredKey(database_, key.name)};
  if (ttl.is_error || value.is_error) return RedisEntry{entry.key, AnswerText(ttl.is_error ? ttl : value)};
  const bool is_string = key.type == "string";
  if (ttl.integer == kNoKey || (is_string ? value.is_nil : value.elements.empty() && !key.position))
    return std::nullopt;
  const auto set_key_and_expiry = [&](auto* operation) {
    operation->set_key(entry.key);
    if (ttl.integer < 0) return operation;
    // An absolute time, so that a slow node or a retry does not extend the life of the key.
    const absl::Time expiry = ExpiryOf(ttl);
    if (expiry >= kExpiryMax + absl::Seconds(1) && !key.has_parts)
      entry.differences.push_back("expires at the end of the year 9999 instead of later");
    client::SetExpiresAt(std::min(expiry, kExpiryMax), operation->mutable_expires_at());
    return operation;
  };
  if (is_string) {
    *set_key_and_expiry(entry.operation.mutable_put())->mutable_value() = TextOrData(value.text);
  } else {
    kv::v1::LoadOperation* const load = set_key_and_expiry(entry.operation.mutable_load());
    load->set_replace(!key.previous);
    load->mutable_elements()->set_type(FindRedisType(key.type)->collection);
    AddElementsOfReply(key.type, value, load->mutable_elements());
  }
  entry.problem =
      SizeProblem(entry.operation.put().value(), entry.operation.load().elements(), value_bytes_max_);
  return entry;
}

absl::Status RedisReader::AskForEachKey(const std::function<RedisCommand(const Key&)>& command_for,
                                        const std::function<void(const RedisReply&, Key*)>& take) {
  for (auto key = keys_.begin(); key != keys_.end();) {
    std::vector<Key*> asked;
    std::vector<RedisCommand> commands;
    for (size_t visits = 0; key != keys_.end() && visits < kVisitedElementsMax; ++key) {
      RedisCommand command = key->problem.empty() ? command_for(*key) : RedisCommand();
      if (command.empty()) continue;
      visits += std::min(key->elements, kPartElementsMax);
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
