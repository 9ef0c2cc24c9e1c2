#include "services/kv/redis/commands/subscriptions.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "services/kv/core/value/databases.h"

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

constexpr absl::string_view kKeyChannelPrefix = "__key";

// The name of an event, and the letter of its class.
using EventName = std::pair<absl::string_view, char>;

// A node sees the change, not the command. So it names the most common command with this effect.
EventName NameOfElements(const KeyEvent& event) {
  const bool adds = event.kind == KeyEvent::Kind::kElementsAdded;
  if (event.collection == Value::Kind::kMap) return {adds ? "hset" : "hdel", 'h'};
  if (event.collection == Value::Kind::kSet) return {adds ? "sadd" : "srem", 's'};
  if (event.collection == Value::Kind::kSortedSet) return {adds ? "zadd" : "zrem", 'z'};
  if (event.collection == Value::Kind::kStream) return {adds ? "xadd" : "xdel", 't'};
  if (event.position == KeyEvent::Position::kFirst) return {adds ? "lpush" : "lpop", 'l'};
  if (event.position == KeyEvent::Position::kLast) return {adds ? "rpush" : "rpop", 'l'};
  return {adds ? "linsert" : "lrem", 'l'};
}

EventName NameOf(const KeyEvent& event) {
  switch (event.kind) {
    case KeyEvent::Kind::kCreated:
      return {"new", 'n'};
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
    case KeyEvent::Kind::kEvicted:
      return {"evicted", 'e'};
    case KeyEvent::Kind::kExpired:
      break;
  }
  return {"expired", 'x'};
}

}  // namespace

bool MayReceiveKeyEvents(Topic topic, const std::string& name) {
  const size_t literal_bytes = topic == Topic::kPattern ? name.find_first_of("*?[\\") : std::string::npos;
  return topic != Topic::kShard && absl::StartsWith(name, kKeyChannelPrefix.substr(0, literal_bytes));
}

// Rejects m, because there are no events for reads of missing keys.
bool Subscriptions::Configure(absl::string_view letters) {
  if (letters.find_first_not_of(absl::StrCat(kAllClasses, "AnKE")) != absl::string_view::npos) return false;
  const bool has_all = letters.find('A') != absl::string_view::npos;
  letters_.clear();
  is_configured_ = true;
  for (const char letter : absl::StrCat(kAllClasses, "nKE")) {
    if ((has_all && absl::StrContains(kAllClasses, letter)) ||
        letters.find(letter) != absl::string_view::npos)
      letters_.push_back(letter);
  }
  return true;
}

std::string Subscriptions::configuration() const {
  return absl::StrReplaceAll(letters_, {{kAllClasses, "A"}});
}

absl::Status Subscriptions::CheckRoom(ClientId client, absl::Span<const std::string> patterns) const {
  size_t bytes = pattern_bytes_;
  // Even if it repeats them, a command names no more patterns than all clients may have.
  size_t subscriptions =
      patterns.size() > kPatternSubscriptionsMax ? patterns.size() : pattern_subscriptions_;
  for (const std::string& pattern : patterns.subspan(0, kPatternSubscriptionsMax)) {
    const auto it = Of(Topic::kPattern).find(pattern);
    const bool is_new = it == Of(Topic::kPattern).end();
    if (is_new) bytes += CountedBytes(pattern);
    if (is_new || !it->second.clients.contains(client)) ++subscriptions;
  }
  if (bytes <= kAllPatternsBytesMax && subscriptions <= kPatternSubscriptionsMax) return absl::OkStatus();
  const std::string limit = bytes > kAllPatternsBytesMax
                                ? absl::StrCat(kAllPatternsBytesMax, " bytes")
                                : absl::StrCat(kPatternSubscriptionsMax, " subscriptions");
  return absl::ResourceExhaustedError(
      absl::StrCat("the patterns of all clients would exceed ", limit, "; subscribe to channels instead"));
}

void Subscriptions::Subscribe(ClientId client, Topic topic, const std::string& name, size_t* work) {
  absl::MutexLock lock(&mutex_);
  const auto [it, is_new] = Of(topic).try_emplace(name);
  const bool is_added = it->second.clients.insert(client).second;
  if (is_new && MayReceiveKeyEvents(topic, name)) ++names_for_key_events_;
  if (topic != Topic::kPattern) return;
  if (is_added) ++pattern_subscriptions_;
  if (!is_new) return;
  it->second.glob.emplace(name, work);
  pattern_bytes_ += CountedBytes(name);
}

void Subscriptions::Unsubscribe(ClientId client, Topic topic, const std::string& name) {
  absl::MutexLock lock(&mutex_);
  std::set<ClientId>& clients = Of(topic).at(name).clients;
  clients.erase(client);
  if (topic == Topic::kPattern) --pattern_subscriptions_;
  if (!clients.empty()) return;
  if (topic == Topic::kPattern) pattern_bytes_ -= CountedBytes(name);
  if (MayReceiveKeyEvents(topic, name)) --names_for_key_events_;
  Of(topic).erase(name);
}

void Subscriptions::VisitNames(Topic topic, absl::FunctionRef<bool(absl::string_view)> visit) const {
  constexpr size_t kNamesInAPage = 128;
  for (std::vector<std::string> page;;) {
    {
      absl::MutexLock lock(&mutex_);
      auto next = page.empty() ? Of(topic).begin() : Of(topic).upper_bound(page.back());
      for (page.clear(); next != Of(topic).end() && page.size() < kNamesInAPage; ++next)
        page.push_back(next->first);
    }
    if (page.empty() || !std::all_of(page.begin(), page.end(), visit)) return;
  }
}

size_t Subscriptions::CountSubscribers(Topic topic, const std::string& name) const {
  absl::MutexLock lock(&mutex_);
  const auto it = Of(topic).find(name);
  return it == Of(topic).end() ? 0 : it->second.clients.size();
}

size_t Subscriptions::CountNames(Topic topic) const {
  absl::MutexLock lock(&mutex_);
  return Of(topic).size();
}

size_t Subscriptions::CountReceivers(const Publication& publication) const {
  absl::MutexLock lock(&mutex_);
  size_t count = 0;
  Match(publication,
        [&](Topic, const std::string&, const std::set<ClientId>& clients) { count += clients.size(); });
  return count;
}

// Of equal clients, this returns the newest.
std::optional<Subscriptions::ClientId> Subscriptions::CostliestClient() const {
  if (pattern_bytes_ <= kCheapPatternsBytesMax) return std::nullopt;
  std::map<ClientId, size_t> bytes;
  std::pair<size_t, ClientId> most;
  for (const auto& [text, pattern] : Of(Topic::kPattern)) {
    for (const ClientId client : pattern.clients) {
      bytes[client] += CountedBytes(text);
      most = std::max(most, std::pair(bytes[client], client));
    }
  }
  return most.second;
}

size_t Subscriptions::Match(const Publication& publication, Visit visit) const {
  size_t work = 0;
  const auto match = [&](Topic topic, const std::string& name, const Subscribers& subscribers) {
    visit(topic, name, subscribers.clients);
    work += subscribers.clients.size() * kWorkForAMessage;
  };
  if (const auto it = Of(publication.topic).find(publication.channel); it != Of(publication.topic).end())
    match(publication.topic, it->first, it->second);
  if (publication.topic == Topic::kShard) return work;
  for (const auto& [pattern, subscribers] : Of(Topic::kPattern)) {
    if (subscribers.glob->Matches(publication.channel, &work)) match(Topic::kPattern, pattern, subscribers);
  }
  return work;
}

size_t Subscriptions::Publish(const Publication& publication, Deliver deliver) const {
  return Match(publication, [&](Topic topic, const std::string& name, const std::set<ClientId>& clients) {
    for (const ClientId client : clients)
      deliver(client, {topic, name, publication.channel, publication.payload});
  });
}

// Redis sends no notifications by default. So until they are configured, even the pattern "*" gets none.
size_t Subscriptions::Publish(const std::string& stored_key, const KeyEvent& event, Deliver deliver) const {
  const auto [name, letter] = NameOf(event);
  const std::optional<DatabaseKey> key = ParseStoredKey(stored_key);
  if (!key || !Has(letter)) return 0;
  const auto send = [&](std::string channel, absl::string_view payload) {
    return Publish({Topic::kChannel, std::move(channel), std::string(payload)},
                   [&](ClientId client, const Message& message) {
                     if (is_configured_ || absl::StartsWith(message.name, kKeyChannelPrefix))
                       deliver(client, message);
                   });
  };
  size_t work = 0;
  if (Has('K')) work += send(absl::StrCat("__keyspace@", key->database, "__:", key->name), name);
  if (Has('E')) work += send(absl::StrCat("__keyevent@", key->database, "__:", name), key->name);
  return work;
}

}  // namespace lamppost::kv::redis
