#include "tests/failover_sim/command.h"

#include <algorithm>

#include "absl/strings/str_join.h"
#include "services/kv/core/value/map_value.h"

namespace lamppost::kv::failover_sim {
namespace {

using Kind = Command::Kind;

uint64_t ExpiryOf(const Command& command, uint64_t unix_ms) {
  return command.ttl_ms == 0 ? 0 : unix_ms + command.ttl_ms;
}

void Change(const Command& command, Transaction* transaction) {
  const std::string& key = command.key;
  const Value value = {Value::Kind::kText, command.value};
  const uint64_t expiry = ExpiryOf(command, transaction->now_unix_ms());
  switch (command.kind) {
    case Kind::kGet:
      return;
    case Kind::kSetNx:
      if (transaction->Exists(key)) return;
      [[fallthrough]];
    case Kind::kSet:
      return transaction->PutOrRenew(key, {value, expiry});
    case Kind::kRenew:
      if (const Transaction::Item* const item = transaction->Find(key))
        transaction->PutOrRenew(key, {item->value, expiry});
      return;
    case Kind::kExpire:
      return transaction->SetExpiry(key, expiry);
    case Kind::kIncr:
      return transaction->Fail(transaction->Increment(key, 1).status());
    case Kind::kDel:
      return transaction->Delete(key);
    case Kind::kHset:
      transaction->PutField(key, Value::Kind::kMap, command.field, value);
      return;
    case Kind::kHdel:
      transaction->DeleteField(key, command.field);
      return;
  }
}

}  // namespace

bool Call::IsReadOnly() const {
  return std::ranges::all_of(commands, [](const Command& command) { return command.kind == Kind::kGet; });
}

Command DrawCommand(const std::string& value, sim::Random* random) {
  Command command = {.key = random->Pick(kRedisKeys), .value = value};
  if (command.key.front() == 's') {
    command.kind = random->Pick({Kind::kSet, Kind::kSet, Kind::kSetNx, Kind::kRenew, Kind::kDel});
  } else if (command.key.front() == 'n') {
    command.kind = random->Percent(80) ? Kind::kIncr : random->Pick({Kind::kDel, Kind::kExpire});
  } else {
    command.kind =
        random->Pick({Kind::kHset, Kind::kHset, Kind::kHset, Kind::kHdel, Kind::kDel, Kind::kExpire});
    command.field = random->Pick({"a", "b", "c"});
  }
  const bool needs_ttl = command.kind == Kind::kRenew || command.kind == Kind::kExpire;
  if (needs_ttl || (command.key.front() == 's' && random->Percent(40)))
    command.ttl_ms = random->Pick<uint64_t>({20, 300, 1500, 4000, 20'000});
  return command;
}

std::string ToText(const Call& call) {
  constexpr const char* kNames[] = {"GET", "SET", "SETNX", "RENEW", "EXPIRE", "INCR", "DEL", "HSET", "HDEL"};
  std::string text = absl::StrCat("#", call.id);
  for (const Command& command : call.commands) {
    absl::StrAppend(&text, " ", kNames[static_cast<size_t>(command.kind)], " ", command.key, command.field);
    if (command.ttl_ms != 0) absl::StrAppend(&text, " PX ", command.ttl_ms);
  }
  return text;
}

// Each command replies with the value and the expiry that its key had before.
std::string Execute(const Call& call, Transaction* transaction) {
  std::string reply;
  for (const Command& command : call.commands) {
    const Transaction::Item* const item = transaction->Find(command.key);
    if (item != nullptr) absl::StrAppend(&reply, ToString(item->value), "/", item->expires_unix_ms);
    reply += ";";
    Change(command, transaction);
  }
  return reply;
}

// An expired entry stays, because the next primary's clock may be behind.
std::string Model::Execute(const Call& call, uint64_t unix_ms) {
  std::string reply;
  for (const Command& command : call.commands) {
    Entry& stored = entries_[command.key];
    const bool is_expired = stored.expires_unix_ms != 0 && stored.expires_unix_ms <= unix_ms;
    Entry entry = is_expired ? Entry() : stored;
    absl::StrAppend(&reply, Show(entry), ";");
    Change(command, unix_ms, &entry);
    if (entry.fields.empty()) entry = Entry();
    if (!is_expired || !entry.fields.empty() || command.kind == Kind::kDel) stored = std::move(entry);
  }
  return reply;
}

std::string Model::Show(const Entry& entry) {
  if (entry.fields.empty()) return "";
  if (entry.fields.contains("")) return absl::StrCat(entry.fields.at(""), "/", entry.expires_unix_ms);
  return absl::StrCat("{", absl::StrJoin(entry.fields, ",", absl::PairFormatter("=")), "}/",
                      entry.expires_unix_ms);
}

void Model::Change(const Command& command, uint64_t unix_ms, Entry* entry) {
  std::map<std::string, std::string>& fields = entry->fields;
  const Kind kind = command.kind;
  if (kind == Kind::kSet || (kind == Kind::kSetNx && fields.empty())) {
    *entry = {{{"", command.value}}, ExpiryOf(command, unix_ms)};
  } else if (kind == Kind::kRenew || kind == Kind::kExpire) {
    entry->expires_unix_ms = ExpiryOf(command, unix_ms);
  } else if (kind == Kind::kIncr) {
    std::string& number = fields[""];
    number = std::to_string(number.empty() ? 1 : std::stoll(number) + 1);
  } else if (kind == Kind::kDel) {
    fields.clear();
  } else if (kind == Kind::kHset) {
    fields[command.field] = command.value;
  } else if (kind == Kind::kHdel) {
    fields.erase(command.field);
  }
}

}  // namespace lamppost::kv::failover_sim
