#include "tests/failover_sim/command.h"

#include <algorithm>
#include <set>
#include <utility>

#include "absl/strings/str_format.h"
#include "absl/strings/str_join.h"
#include "services/kv/core/value/databases.h"
#include "services/kv/core/value/group_element.h"

namespace lamppost::kv::failover_sim {
namespace {

using Kind = Command::Kind;

uint64_t ExpiryOf(const Command& command, uint64_t unix_ms) {
  return command.ttl_ms == 0 ? 0 : unix_ms + command.ttl_ms;
}

Value::Kind TypeOf(const std::string& key) {
  constexpr std::pair<char, Value::Kind> kTypes[] = {{'h', Value::Kind::kMap},
                                                     {'m', Value::Kind::kSet},
                                                     {'z', Value::Kind::kSortedSet},
                                                     {'l', Value::Kind::kList},
                                                     {'x', Value::Kind::kStream}};
  const auto type = std::ranges::find(kTypes, key.front(), [](const auto& each) { return each.first; });
  return type == std::end(kTypes) ? Value::Kind::kText : type->second;
}

bool IsQueue(const std::string& key) {
  return TypeOf(key) == Value::Kind::kList || TypeOf(key) == Value::Kind::kStream;
}

std::string TargetOf(const Command& rename) {
  return {rename.key[0], rename.key[1] == '0' ? '1' : '0'};
}

// Returns the names and values that the command adds. A queue ignores the names.
std::vector<std::pair<std::string, std::string>> ElementsOf(const Command& command) {
  const std::string value = TypeOf(command.key) == Value::Kind::kSet ? "" : command.value;
  if (command.kind == Kind::kAdd) return {{command.field, value}};
  std::vector<std::pair<std::string, std::string>> elements;
  for (size_t i = 0; i < kLargeSize; ++i) elements.emplace_back(absl::StrCat(i), value);
  return elements;
}

void Add(const Command& command, Transaction* transaction) {
  Collection* const collection = transaction->Open(command.key, TypeOf(command.key));
  for (auto& [name, value] : ElementsOf(command)) {
    if (collection->kind() == Value::Kind::kList) name = transaction->list_names()->Last();
    if (collection->kind() == Value::Kind::kStream) {
      StreamState stream = collection->stream();
      name = StreamEntryName(++stream.last_id);
      collection->SetStream(stream);
    }
    const bool is_data = collection->kind() == Value::Kind::kStream;
    collection->Put(name, {is_data ? Value::Kind::kData : Value::Kind::kText, value});
  }
}

void Remove(const Command& command, Transaction* transaction) {
  Collection* const collection = transaction->Open(command.key, TypeOf(command.key));
  std::string name = command.field;
  if (IsQueue(command.key)) {
    collection->Walk(Order::kNatural, collection->CountedRange(), Direction::kForward,
                     [&](const Collection::Element& first) {
                       name = std::string(first.name());
                       return false;
                     });
  }
  collection->Remove(name);
}

void ChangePending(const Command& command, Transaction* transaction) {
  if (!transaction->Exists(command.key)) return;
  Collection* const stream = transaction->Open(command.key, Value::Kind::kStream);
  const GroupElement pending{GroupElement::Kind::kPending, "g", command.field, std::stoull(command.value)};
  if (command.kind == Kind::kDeliver) {
    stream->Put(pending.Name(), pending.ToValue());
  } else {
    stream->Remove(pending.Name());
  }
}

void IncrementElement(const Command& command, Transaction* transaction) {
  Collection* const collection = transaction->Open(command.key, TypeOf(command.key));
  if (collection->kind() == Value::Kind::kMap)
    return transaction->Fail(collection->IncrementInteger(command.field, 1).status());
  const double score = ScoreOf(collection->Find(command.field).value_or(Value()).bytes);
  collection->Increment(command.field, {0, 1.0}, absl::StrCat(static_cast<int64_t>(score) + 1));
}

void Change(const Command& command, Transaction* transaction) {
  const std::string& key = command.key;
  const Value value = {Value::Kind::kText, command.value};
  const uint64_t expiry = ExpiryOf(command, transaction->now_unix_ms());
  switch (command.kind) {
    case Kind::kGet:
    case Kind::kReap:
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
      if (TypeOf(key) == Value::Kind::kText)
        return transaction->Fail(transaction->Increment(key, 1).status());
      return IncrementElement(command, transaction);
    case Kind::kRename:
      if (!transaction->Exists(key)) return;
      transaction->Copy(key, TargetOf(command));
      [[fallthrough]];
    case Kind::kDel:
    case Kind::kBlindDel:
      return transaction->Delete(key);
    case Kind::kAdd:
    case Kind::kAddMany:
      return Add(command, transaction);
    case Kind::kRemove:
      return Remove(command, transaction);
    case Kind::kDeliver:
    case Kind::kAck:
      return ChangePending(command, transaction);
    case Kind::kTransfer:
      transaction->Fail(transaction->Increment(key, -std::stoll(command.value)).status());
      return transaction->Fail(transaction->Increment(command.field, std::stoll(command.value)).status());
  }
}

// Reads a sorted set in both of its orders, and the pending entries of a stream by their consumers.
std::string Show(const std::string& key, Transaction* transaction) {
  const Transaction::Item* const item = transaction->Find(key);
  if (item == nullptr) return "";
  if (!IsCollection(item->value.kind)) return absl::StrCat(item->value.bytes, "/", item->expires_unix_ms);
  const Collection* const collection = transaction->Open(key, item->value.kind);
  std::vector<std::string> elements;
  collection->Walk(
      Order::kNatural, collection->CountedRange(), Direction::kForward,
      [&](const Collection::Element& element) {
        elements.push_back(absl::StrCat(IsQueue(key) ? "" : element.name(), "=", element.value().bytes));
        return true;
      });
  if (!IsQueue(key)) std::ranges::sort(elements);
  collection->Walk(Order::kByScore, {}, Direction::kForward, [&](const Collection::Element& element) {
    elements.emplace_back(element.name());
    return true;
  });
  collection->Walk(Order::kByConsumer, {}, Direction::kForward, [&](const Collection::Element& element) {
    const GroupElement pending{GroupElement::Kind::kPending, "g", "", IdInConsumerOrder(element.name())};
    const std::string bytes = collection->Find(pending.Name()).value_or(Value()).bytes;
    const std::string consumer = ParseGroupElement(pending.Name(), bytes).value_or(pending).consumer;
    elements.push_back(absl::StrCat(consumer, ":", absl::Uint128Low64(pending.id)));
    return true;
  });
  return absl::StrCat(collection->size(), "{", absl::StrJoin(elements, ","), "}/", item->expires_unix_ms);
}

void AddTo(int64_t amount, std::string* number) {
  *number = std::to_string(number->empty() ? amount : std::stoll(*number) + amount);
}

}  // namespace

bool Call::IsReadOnly() const {
  return !request &&
         std::ranges::all_of(commands, [](const Command& command) { return command.kind == Kind::kGet; });
}

Command DrawCommand(const std::string& value, sim::Random* random) {
  Command command = {.key = random->Pick(kRedisKeys), .value = value};
  if (random->Percent(25)) command.key = random->Pick({"s0", "s1", "s2", "n0", "n1"});
  if (command.key.front() == '@') return DrawTransfer(value, random);
  if (command.key.front() == 's') {
    command.kind = random->Pick({Kind::kSet, Kind::kSet, Kind::kSetNx, Kind::kRenew, Kind::kDel});
  } else if (command.key.front() == 'n') {
    command.kind = random->Percent(80) ? Kind::kIncr : random->Pick({Kind::kDel, Kind::kExpire});
  } else {
    command.kind = random->Percent(50)
                       ? random->Pick({Kind::kAdd, Kind::kAdd, Kind::kRemove})
                       : random->Pick({Kind::kAddMany, Kind::kDel, Kind::kRename, Kind::kExpire});
    if (command.kind == Kind::kAdd && (command.key.front() == 'h' || command.key.front() == 'z') &&
        random->Percent(40))
      command.kind = Kind::kIncr;
    if (command.kind == Kind::kDel && random->Percent(50)) command.kind = Kind::kBlindDel;
    command.field = random->Pick({"a", "b", "7"});
    if (command.key.front() == 'x' && random->Percent(40)) {
      command.kind = random->Pick({Kind::kDeliver, Kind::kDeliver, Kind::kAck});
      command.value = random->Pick({"1", "2", "3"});
    }
  }
  const bool needs_ttl = command.kind == Kind::kRenew || command.kind == Kind::kExpire;
  if (needs_ttl || (command.key.front() == 's' && random->Percent(40)))
    command.ttl_ms = random->Pick<uint64_t>({20, 300, 1500, 4000, 20'000});
  return command;
}

Command DrawLargeCommand(const std::string& value, sim::Random* random) {
  return {.kind = random->Pick({Kind::kAddMany, Kind::kDel, Kind::kRename}),
          .key = random->Pick({"h0", "h1", "z0", "z1"}),
          .value = value};
}

Command DrawTransfer(const std::string& value, sim::Random* random) {
  constexpr size_t kCount = std::size(kAccounts);
  const size_t from = random->Below(kCount);
  return {.kind = Kind::kTransfer,
          .key = kAccounts[from],
          .field = kAccounts[(from + random->Between(1, kCount - 1)) % kCount],
          .value = value};
}

std::string ToText(const Call& call) {
  constexpr const char* kNames[] = {"GET",     "SET",      "SETNX",    "RENEW", "EXPIRE",  "INCR",
                                    "DEL",     "BLINDDEL", "RENAME",   "ADD",   "ADDMANY", "REMOVE",
                                    "DELIVER", "ACK",      "TRANSFER", "REAP"};
  std::string text = absl::StrCat("#", call.id);
  if (call.request) absl::StrAppend(&text, " GRPC ", call.request->request_id);
  for (const Command& command : call.commands) {
    absl::StrAppend(&text, " ", kNames[static_cast<size_t>(command.kind)], " ", command.key, command.field);
    if (command.ttl_ms != 0) absl::StrAppend(&text, " PX ", command.ttl_ms);
  }
  return text;
}

// Each command but a blind DEL replies with the value and the expiry that its key had before.
std::string Execute(const Call& call, Transaction* transaction) {
  std::string reply;
  for (const Command& command : call.commands) {
    absl::StrAppend(&reply, command.kind == Kind::kBlindDel ? "" : Show(command.key, transaction), ";");
    Change(command, transaction);
  }
  return reply;
}

int64_t SumOfAccounts(Transaction* transaction) {
  int64_t sum = 0;
  for (const char* const key : kAccounts) {
    if (const Transaction::Item* const item = transaction->Find(key)) sum += std::stoll(item->value.bytes);
  }
  return sum;
}

uint64_t VisibleBytes(Transaction* transaction) {
  constexpr uint64_t kBytesForARecord = 64;
  std::vector<std::string> keys;
  transaction->Scan({"\1", ""}, SIZE_MAX, [&](absl::string_view key, Value::Kind, uint64_t) {
    if (DatabaseOf(key)) keys.emplace_back(key);
    return true;
  });
  uint64_t bytes = 0;
  for (const std::string& key : keys) {
    const Transaction::Item* const item = transaction->Find(key);
    if (item == nullptr) continue;
    bytes += kBytesForARecord + key.size() + item->value.bytes.size();
    if (!IsCollection(item->value.kind)) continue;
    transaction->Open(key, item->value.kind)->Walk([&](const Collection::Element& element) {
      bytes += kBytesForARecord + key.size() + element.name().size() + element.value().bytes.size();
      return true;
    });
  }
  return bytes;
}

// An expired entry stays, because the next primary's clock may be behind.
std::string Model::Execute(const Call& call, uint64_t unix_ms) {
  std::string reply;
  for (const Command& command : call.commands) {
    Entry& stored = entries_[command.key];
    const bool is_expired = stored.expires_unix_ms != 0 && stored.expires_unix_ms <= unix_ms;
    Entry entry = is_expired ? Entry() : stored;
    absl::StrAppend(&reply, command.kind == Kind::kBlindDel ? "" : Show(command.key, entry), ";");
    if (command.kind == Kind::kRename && entry.Exists(command.key)) entries_[TargetOf(command)] = entry;
    if (command.kind == Kind::kTransfer)
      AddTo(std::stoll(command.value), &entries_[command.field].fields[""]);
    Change(command, unix_ms, &entry);
    const bool exists = entry.Exists(command.key);
    if (!is_expired || exists || command.kind == Kind::kBlindDel || command.kind == Kind::kDel ||
        command.kind == Kind::kReap)
      stored = exists ? std::move(entry) : Entry();
  }
  return reply;
}

std::string Model::Show(const std::string& key, const Entry& entry) {
  if (!entry.Exists(key)) return "";
  if (entry.fields.contains("")) return absl::StrCat(entry.fields.at(""), "/", entry.expires_unix_ms);
  std::vector<std::string> elements;
  std::vector<std::pair<int64_t, std::string>> by_score;
  for (const auto& [name, value] : entry.fields) {
    elements.push_back(absl::StrCat(IsQueue(key) ? "" : name, "=", value));
    if (TypeOf(key) == Value::Kind::kSortedSet) by_score.emplace_back(std::stoll(value), name);
  }
  if (!IsQueue(key)) std::ranges::sort(elements);
  std::ranges::sort(by_score);
  for (const auto& [score, name] : by_score) elements.push_back(name);
  std::set<std::string> by_consumer;
  for (const auto& [id, consumer] : entry.pending) by_consumer.insert(absl::StrCat(consumer, ":", id));
  elements.insert(elements.end(), by_consumer.begin(), by_consumer.end());
  return absl::StrCat(entry.fields.size(), "{", absl::StrJoin(elements, ","), "}/", entry.expires_unix_ms);
}

void Model::Change(const Command& command, uint64_t unix_ms, Entry* entry) {
  std::map<std::string, std::string>& fields = entry->fields;
  const Kind kind = command.kind;
  if (kind == Kind::kSet || (kind == Kind::kSetNx && fields.empty())) {
    *entry = {{{"", command.value}}, ExpiryOf(command, unix_ms)};
  } else if (kind == Kind::kRenew || kind == Kind::kExpire) {
    entry->expires_unix_ms = ExpiryOf(command, unix_ms);
  } else if (kind == Kind::kIncr) {
    AddTo(1, &fields[command.field]);
  } else if (kind == Kind::kTransfer) {
    AddTo(-std::stoll(command.value), &fields[""]);
  } else if (kind == Kind::kDel || kind == Kind::kBlindDel || kind == Kind::kRename) {
    *entry = Entry();
  } else if (kind == Kind::kAdd || kind == Kind::kAddMany) {
    for (const auto& [name, value] : ElementsOf(command))
      fields[IsQueue(command.key) ? absl::StrFormat("%09d", ++entry->pushes) : name] = value;
  } else if (kind == Kind::kDeliver) {
    entry->pending[command.value] = command.field;
  } else if (kind == Kind::kAck) {
    entry->pending.erase(command.value);
  } else if (kind == Kind::kRemove && !fields.empty()) {
    fields.erase(IsQueue(command.key) ? std::string(fields.begin()->first) : command.field);
  }
}

}  // namespace lamppost::kv::failover_sim
