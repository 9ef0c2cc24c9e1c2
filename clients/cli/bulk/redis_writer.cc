#include "clients/cli/bulk/redis_writer.h"

#include <unistd.h>

#include <algorithm>
#include <optional>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "clients/cli/bulk/bulk_commands.h"
#include "clients/cli/io/json_output.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/common/text.h"
#include "services/kv/core/value/databases.h"
#include "services/kv/core/value/element.h"
#include "services/kv/redis/protocol/stream_entry.h"

namespace lamppost::cli {
namespace {

constexpr char kTemporaryKeySeconds[] = "600";  // Each page renews the expiry.

const std::string& StringOf(const kv::v1::Value& value) {
  return value.has_data() ? value.data() : value.text();
}

// A page has about 1 MiB, so its elements fit into one command. REQUIRES: it is not of a stream.
RedisCommand CommandThatAdds(const std::string& name, const kv::v1::Elements& elements) {
  const kv::v1::ValueType type = elements.type();
  const char* const verb = type == kv::v1::VALUE_TYPE_MAP    ? "HSET"
                           : type == kv::v1::VALUE_TYPE_SET  ? "SADD"
                           : type == kv::v1::VALUE_TYPE_LIST ? "RPUSH"
                                                             : "ZADD";
  RedisCommand words = {verb, name};
  for (const kv::v1::Element& element : elements.elements()) {
    if (type == kv::v1::VALUE_TYPE_MAP || type == kv::v1::VALUE_TYPE_SET)
      words.push_back(kv::ParseStoredField(element.name()));
    if (type != kv::v1::VALUE_TYPE_SET) words.push_back(StringOf(element.value()));
    if (type == kv::v1::VALUE_TYPE_SORTED_SET) words.push_back(element.name());
  }
  return words;
}

}  // namespace

RedisWriter::RedisWriter(RedisConnection* redis, bool is_dry_run)
    : redis_(redis),
      is_dry_run_(is_dry_run),
      temporary_name_(absl::StrCat("lamppost-export:", absl::GetCurrentTimeNanos(), ":", getpid())) {}

absl::Status RedisWriter::Start() {
  // The key does not exist. If Redis rejected MULTI only later, it would run the commands one by one.
  if (absl::Status status = redis_->Transact({{"UNLINK", temporary_name_}}).status(); !status.ok())
    return status;
  const absl::StatusOr<std::optional<absl::Duration>> lead = redis_->ClockLead();
  if (!lead.ok()) return lead.status();
  clock_lead_ = lead->value_or(absl::ZeroDuration());
  const absl::StatusOr<std::vector<RedisReply>> probe = redis_->Pipeline({{"PEXPIRETIME", temporary_name_}});
  if (!probe.ok()) return probe.status();
  has_stream_counters_ = !probe->front().IsUnknownCommand();  // Both came with Redis 7.
  return absl::OkStatus();
}

absl::Status RedisWriter::Select(int database) {
  if (database == database_) return absl::OkStatus();
  absl::Status status = Flush();
  if (status.ok()) status = redis_->Select(database);
  if (status.ok()) database_ = database;
  return status;
}

absl::Status RedisWriter::Add(const std::string& name, const kv::v1::GetResponse& page, bool is_first) {
  if (absl::Status status = is_first ? Discard() : absl::OkStatus(); !status.ok()) return status;
  if (temporary_elements_ > 0 || !page.next_page_token().empty()) return AddToTemporaryKey(name, page);
  const bool is_emptied = page.has_elements() && page.elements().elements().empty();
  if (is_emptied && page.elements().type() != kv::v1::VALUE_TYPE_STREAM) return absl::OkStatus();
  Queue({"UNLINK", name});
  QueueValue(name, page);
  QueueExpiry(name, page);
  names_.push_back(name);
  return names_.size() >= kBatchOperationsMax || queue_bytes_ >= kBatchBytesMax ? Flush() : absl::OkStatus();
}

absl::Status RedisWriter::AddToTemporaryKey(const std::string& name, const kv::v1::GetResponse& page) {
  if (absl::Status status = Flush(); !status.ok()) return status;
  const uint64_t earlier = temporary_elements_;
  temporary_elements_ += page.elements().elements_size();
  Queue({"EXISTS", temporary_name_});
  QueueValue(temporary_name_, page);
  Queue({"EXPIRE", temporary_name_, kTemporaryKeySeconds});
  const absl::StatusOr<std::vector<RedisReply>> replies = RunQueue();
  if (!replies.ok()) return replies.status();
  if (earlier > 0 && !is_dry_run_ && replies->front().integer == 0) {
    return MakeError(absl::StatusCode::kDataLoss, reasons::kBadAnswer,
                     absl::StrCat("Redis has evicted or deleted the first part of ", Printable(name),
                                  "; check its maxmemory"));
  }
  if (!page.next_page_token().empty()) return absl::OkStatus();
  Queue({"UNLINK", name});  // RENAME would free a large value while the clients of Redis wait.
  Queue({"RENAME", temporary_name_, name});
  Queue({"PERSIST", name});
  QueueExpiry(name, page);
  names_.push_back(name);
  const absl::Status status = Flush();
  if (status.ok()) temporary_elements_ = 0;
  return status;
}

absl::Status RedisWriter::Discard() {
  stream_entries_ = 0;
  stream_groups_.clear();
  if (std::exchange(temporary_elements_, 0) == 0 || is_dry_run_) return absl::OkStatus();
  // A full Redis rejects every command of a transaction.
  return redis_->Call({"UNLINK", temporary_name_}).status();
}

absl::Status RedisWriter::Flush() {
  if (names_.empty()) return absl::OkStatus();
  const size_t keys = names_.size();
  RedisCommand exists = std::exchange(names_, {});
  exists.insert(exists.begin(), "EXISTS");
  const absl::StatusOr<RedisReply> existing = redis_->Call(exists);
  if (!existing.ok()) return existing.status();
  if (absl::Status status = RunQueue().status(); !status.ok()) return status;
  keys_written_ += keys;
  keys_replaced_ += static_cast<uint64_t>(existing->integer);
  return absl::OkStatus();
}

void RedisWriter::QueueValue(const std::string& name, const kv::v1::GetResponse& page) {
  if (!page.has_elements()) return Queue({"SET", name, StringOf(page.value())});
  if (page.elements().type() == kv::v1::VALUE_TYPE_STREAM) return QueueStream(name, page);
  if (!page.elements().elements().empty()) Queue(CommandThatAdds(name, page.elements()));
}

// The group elements precede the entries, so the stream is still empty, and its last id is 0-0.
//
// Redis lets only a present entry become pending, but the entry may have been deleted. So each pending entry
// gets a stand-in for a moment.
void RedisWriter::QueueGroupElement(const std::string& name, const kv::GroupElement& element,
                                    uint64_t entries_added) {
  using Kind = kv::GroupElement::Kind;
  const std::string id = kv::StreamIdText(element.id);
  const std::string count = absl::StrCat(static_cast<int64_t>(element.count));
  if (element.kind == Kind::kGroup) {
    stream_groups_.insert(element.group);
    Queue({"XGROUP", "CREATE", name, element.group, id, "MKSTREAM"});
    if (!has_stream_counters_) return;
    Queue({"XSETID", name, "0-0", "ENTRIESADDED", absl::StrCat(entries_added)});  // It can limit ENTRIESREAD.
    return Queue({"XGROUP", "SETID", name, element.group, id, "ENTRIESREAD", count});
  }
  if (!stream_groups_.contains(element.group)) return;  // A merge has left it behind.
  if (element.kind == Kind::kPending) {
    Queue({"XADD", name, id, "", ""});
    Queue({"XCLAIM", name, element.group, element.consumer, "0", id, "FORCE", "JUSTID", "RETRYCOUNT", count,
           "TIME",
           absl::StrCat(static_cast<int64_t>(element.unix_ms) + absl::ToInt64Milliseconds(clock_lead_))});
    Queue({"XTRIM", name, "MAXLEN", "0"});
    Queue({"XSETID", name, "0-0"});
  } else if (has_stream_counters_) {
    Queue({"XGROUP", "CREATECONSUMER", name, element.group, element.consumer});
  }
}

void RedisWriter::QueueStream(const std::string& name, const kv::v1::GetResponse& page) {
  const kv::v1::StreamCounters& counters = page.elements().stream();
  for (const kv::v1::Element& element : page.elements().elements()) {
    const std::string& bytes = StringOf(element.value());
    if (const std::optional<kv::GroupElement> of_group = kv::redis::DecodeGroupEntry(element.name(), bytes)) {
      QueueGroupElement(name, *of_group, counters.entries_added());
      continue;
    }
    RedisCommand add = {"XADD", name, element.name()};
    for (const absl::string_view word : kv::redis::DecodeStreamEntry(bytes)) add.emplace_back(word);
    Queue(std::move(add));
    ++stream_entries_;
  }
  if (!page.next_page_token().empty()) return;
  if (stream_entries_ == 0) Queue({"XADD", name, "MAXLEN", "0", "0-1", "", ""});  // Creates an empty stream.
  const auto id = [](const std::string& text) { return text.empty() ? "0-0" : text; };
  RedisCommand set_id = {"XSETID", name, id(counters.last_id())};
  if (has_stream_counters_) {
    // XSETID can lower the last id below a deleted one, but rejects the two together.
    const bool is_above =
        kv::ParseStreamIdText(counters.max_deleted_id()) > kv::ParseStreamIdText(counters.last_id());
    set_id.insert(set_id.end(),
                  {"ENTRIESADDED", absl::StrCat(std::max(counters.entries_added(), stream_entries_)),
                   "MAXDELETEDID", id(is_above ? counters.last_id() : counters.max_deleted_id())});
  }
  Queue(std::move(set_id));
}

void RedisWriter::QueueExpiry(const std::string& name, const kv::v1::GetResponse& page) {
  if (!page.has_expires_at()) return;
  Queue({"PEXPIREAT", name, absl::StrCat(absl::ToUnixMillis(TimeOf(page.expires_at()) + clock_lead_))});
}

void RedisWriter::Queue(RedisCommand command) {
  for (const std::string& word : command) queue_bytes_ += sizeof(word) + word.size();
  queue_.push_back(std::move(command));
}

absl::StatusOr<std::vector<RedisReply>> RedisWriter::RunQueue() {
  std::vector<RedisCommand> commands = std::exchange(queue_, {});
  queue_bytes_ = 0;
  if (is_dry_run_) return std::vector<RedisReply>();
  std::vector<RedisCommand> heads;
  for (const RedisCommand& command : commands)
    heads.push_back({command[0], command[command[0] == "XGROUP" ? 2 : 1]});
  absl::StatusOr<std::vector<RedisReply>> replies = redis_->Transact(std::move(commands));
  // Redis does not roll back, so the key of a failed command is incomplete.
  absl::Status status;
  for (size_t i = 0; replies.ok() && i < replies->size(); ++i) {
    if (!(*replies)[i].is_error) continue;
    redis_->Call({"UNLINK", heads[i][1]}).IgnoreError();
    status.Update(
        MakeError(absl::StatusCode::kFailedPrecondition, reasons::kBadAnswer,
                  Rejected(absl::StrCat(heads[i][0], " ", Printable(heads[i][1])), (*replies)[i].text)));
  }
  if (!status.ok()) return status;
  return replies;
}

}  // namespace lamppost::cli
