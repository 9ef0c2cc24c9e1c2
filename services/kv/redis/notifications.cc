#include "services/kv/redis/notifications.h"

#include <optional>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "services/kv/redis/databases.h"
#include "services/kv/redis/glob.h"

namespace lamppost::kv::redis {
namespace {

// Returns the name of an event, and the letter of its class.
std::pair<absl::string_view, char> NameOf(KeyEvent::Kind kind) {
  switch (kind) {
    case KeyEvent::Kind::kPut:
      return {"set", '$'};
    case KeyEvent::Kind::kIncremented:
      return {"incrby", '$'};
    case KeyEvent::Kind::kExpirySet:
      return {"expire", 'g'};
    case KeyEvent::Kind::kExpiryRemoved:
      return {"persist", 'g'};
    case KeyEvent::Kind::kDeleted:
      return {"del", 'g'};
    case KeyEvent::Kind::kFieldsSet:
      return {"hset", 'h'};
    case KeyEvent::Kind::kFieldsDeleted:
      return {"hdel", 'h'};
    case KeyEvent::Kind::kMembersAdded:
      return {"sadd", 's'};
    case KeyEvent::Kind::kMembersDeleted:
      return {"srem", 's'};
    case KeyEvent::Kind::kExpired:
      break;
  }
  return {"expired", 'x'};
}

}  // namespace

// Rejects n and m, because there are no events for new keys and for reads of missing ones.
bool Notifications::Configure(absl::string_view letters) {
  if (letters.find_first_not_of(absl::StrCat(kAllClasses, "AKE")) != absl::string_view::npos) return false;
  const bool has_all = letters.find('A') != absl::string_view::npos;
  letters_.clear();
  for (const char letter : absl::StrCat(kAllClasses, "KE")) {
    const bool is_class = letter != 'K' && letter != 'E';
    if ((has_all && is_class) || letters.find(letter) != absl::string_view::npos) letters_.push_back(letter);
  }
  return true;
}

std::string Notifications::configuration() const {
  return absl::StrReplaceAll(letters_, {{kAllClasses, "A"}});
}

void Notifications::Subscribe(ClientId client, Topic topic, const std::string& name) {
  if (topic == Topic::kPattern && !HasPattern(name)) pattern_bytes_ += name.size();
  subscribers_[static_cast<size_t>(topic)][name].insert(client);
}

void Notifications::Unsubscribe(ClientId client, Topic topic, const std::string& name) {
  auto& by_name = subscribers_[static_cast<size_t>(topic)];
  const auto it = by_name.find(name);
  it->second.erase(client);
  if (!it->second.empty()) return;
  if (topic == Topic::kPattern) pattern_bytes_ -= name.size();
  by_name.erase(it);
}

void Notifications::Publish(const KeyEvent& event, Deliver deliver) const {
  const auto [name, letter] = NameOf(event.kind);
  const std::optional<DatabaseKey> key = ParseStoredKey(event.key);
  if (!key || !Has(letter)) return;
  if (Has('K')) Send(absl::StrCat("__keyspace@", key->database, "__:", key->name), name, deliver);
  if (Has('E')) Send(absl::StrCat("__keyevent@", key->database, "__:", name), key->name, deliver);
}

void Notifications::Send(const std::string& channel, absl::string_view payload, Deliver deliver) const {
  const auto& [by_channel, by_pattern] = subscribers_;
  if (const auto it = by_channel.find(channel); it != by_channel.end()) {
    for (const ClientId client : it->second) deliver(client, {nullptr, channel, payload});
  }
  for (const auto& [pattern, clients] : by_pattern) {
    if (!MatchesGlob(pattern, channel)) continue;
    for (const ClientId client : clients) deliver(client, {&pattern, channel, payload});
  }
}

}  // namespace lamppost::kv::redis
