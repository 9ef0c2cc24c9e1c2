#include "services/kv/redis/notifications.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "services/kv/redis/databases.h"

namespace lamppost::kv::redis {
namespace {

constexpr size_t kAllPatternsBytesMax = size_t{32} << 10;
constexpr size_t kCheapPatternsBytesMax = size_t{1} << 10;
constexpr size_t kPatternSubscriptionsMax = 16'384;
constexpr size_t kWorkForAMessage = 128;

// Even the shortest pattern may read the whole name of a channel.
size_t CountedBytes(const std::string& pattern) {
  return std::max<size_t>(pattern.size(), 32);
}

// The name of an event, and the letter of its class.
using EventName = std::pair<absl::string_view, char>;

// A node sees the change, not the command. So it names the most common command with this effect.
EventName NameOfElements(const KeyEvent& event) {
  const bool adds = event.kind == KeyEvent::Kind::kElementsAdded;
  if (event.collection == Value::Kind::kMap) return {adds ? "hset" : "hdel", 'h'};
  if (event.collection == Value::Kind::kSet) return {adds ? "sadd" : "srem", 's'};
  if (event.collection == Value::Kind::kSortedSet) return {adds ? "zadd" : "zrem", 'z'};
  if (event.collection == Value::Kind::kStream) return {adds ? "xadd" : "xdel", 't'};
  if (event.place == KeyEvent::Place::kFirst) return {adds ? "lpush" : "lpop", 'l'};
  if (event.place == KeyEvent::Place::kLast) return {adds ? "rpush" : "rpop", 'l'};
  return {adds ? "linsert" : "lrem", 'l'};
}

EventName NameOf(const KeyEvent& event) {
  switch (event.kind) {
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
    case KeyEvent::Kind::kElementsAdded:
    case KeyEvent::Kind::kElementsRemoved:
      return NameOfElements(event);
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

absl::Status Notifications::CheckRoom(ClientId client, absl::Span<const std::string> patterns) const {
  size_t bytes = pattern_bytes_;
  size_t subscriptions = pattern_subscriptions_;
  for (const std::string& pattern : patterns) {
    const auto it = patterns_.find(pattern);
    if (it == patterns_.end()) bytes += CountedBytes(pattern);
    if (it == patterns_.end() || !it->second.clients.contains(client)) ++subscriptions;
  }
  if (bytes <= kAllPatternsBytesMax && subscriptions <= kPatternSubscriptionsMax) return absl::OkStatus();
  const std::string limit = bytes > kAllPatternsBytesMax
                                ? absl::StrCat(kAllPatternsBytesMax, " bytes")
                                : absl::StrCat(kPatternSubscriptionsMax, " subscriptions");
  return absl::ResourceExhaustedError(
      absl::StrCat("the patterns of all clients would exceed ", limit, "; subscribe to channels instead"));
}

void Notifications::Subscribe(ClientId client, Topic topic, const std::string& name, size_t* work) {
  if (topic == Topic::kChannel) {
    channels_[name].insert(client);
    return;
  }
  const auto [it, is_new] = patterns_.try_emplace(name, name, work);
  if (is_new) pattern_bytes_ += CountedBytes(name);
  if (it->second.clients.insert(client).second) ++pattern_subscriptions_;
}

void Notifications::Unsubscribe(ClientId client, Topic topic, const std::string& name) {
  std::set<ClientId>& clients = topic == Topic::kChannel ? channels_.at(name) : patterns_.at(name).clients;
  clients.erase(client);
  if (topic == Topic::kPattern) --pattern_subscriptions_;
  if (!clients.empty()) return;
  if (topic == Topic::kChannel) {
    channels_.erase(name);
  } else {
    pattern_bytes_ -= CountedBytes(name);
    patterns_.erase(name);
  }
}

// Of equal clients, this returns the newest.
std::optional<Notifications::ClientId> Notifications::CostliestClient() const {
  if (pattern_bytes_ <= kCheapPatternsBytesMax) return std::nullopt;
  std::map<ClientId, size_t> bytes;
  std::pair<size_t, ClientId> most;
  for (const auto& [text, pattern] : patterns_) {
    for (const ClientId client : pattern.clients) {
      bytes[client] += CountedBytes(text);
      most = std::max(most, std::pair(bytes[client], client));
    }
  }
  return most.second;
}

size_t Notifications::Publish(const KeyEvent& event, Deliver deliver) const {
  const auto [name, letter] = NameOf(event);
  const std::optional<DatabaseKey> key = ParseStoredKey(event.key);
  if (!key || !Has(letter)) return 0;
  size_t work = 0;
  if (Has('K')) work += Send(absl::StrCat("__keyspace@", key->database, "__:", key->name), name, deliver);
  if (Has('E')) work += Send(absl::StrCat("__keyevent@", key->database, "__:", name), key->name, deliver);
  return work;
}

size_t Notifications::Send(const std::string& channel, absl::string_view payload, Deliver deliver) const {
  size_t work = 0;
  const auto send = [&](const std::set<ClientId>& clients, const std::string* pattern) {
    for (const ClientId client : clients) deliver(client, {pattern, channel, payload});
    work += clients.size() * kWorkForAMessage;
  };
  if (const auto it = channels_.find(channel); it != channels_.end()) send(it->second, nullptr);
  for (const auto& [text, pattern] : patterns_) {
    if (pattern.glob.Matches(channel, &work)) send(pattern.clients, &text);
  }
  return work;
}

}  // namespace lamppost::kv::redis
