// The subscriptions of all clients, and the messages that a publication or a change of a key causes
// (https://redis.io/docs/latest/develop/pubsub/). All connections end at the primary, so no message has to
// travel between nodes.
//
// Belongs to the server's thread, except where noted.
#ifndef LAMPPOST_SERVICES_KV_REDIS_COMMANDS_SUBSCRIPTIONS_H_
#define LAMPPOST_SERVICES_KV_REDIS_COMMANDS_SUBSCRIPTIONS_H_

#include <array>
#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/strings/string_view.h"
#include "absl/synchronization/mutex.h"
#include "absl/types/span.h"
#include "services/kv/core/value/key_changes.h"
#include "services/kv/redis/protocol/glob.h"

namespace lamppost::kv::redis {

// SUBSCRIBE names a channel, PSUBSCRIBE a pattern of channels, and SSUBSCRIBE a channel of another name
// space.
enum class Topic : uint8_t { kChannel = 0, kPattern = 1, kShard = 2 };
inline constexpr std::array kTopics = {Topic::kChannel, Topic::kPattern, Topic::kShard};

// Returns the letter with which the commands and messages of the topic begin, if any.
inline absl::string_view PrefixOf(Topic topic) {
  return topic == Topic::kPattern ? "p" : topic == Topic::kShard ? "s" : "";
}

bool MayReceiveKeyEvents(Topic topic, const std::string& name);

struct Publication {
  Topic topic;  // Not kPattern.
  std::string channel;
  std::string payload;
};

class Subscriptions {
 public:
  using ClientId = uint64_t;
  struct Message {
    Topic topic;
    absl::string_view name;  // Of the subscription.
    absl::string_view channel;
    absl::string_view payload;
  };
  using Deliver = absl::FunctionRef<void(ClientId, const Message&)>;

  // The setting notify-keyspace-events. Configure returns false, without any effect, for an unknown letter.
  bool Configure(absl::string_view letters);
  std::string configuration() const;

  // Each event is compared with all patterns. So this fails, with a text for the client, if subscribing to
  // these patterns would exceed a limit for all clients together.
  absl::Status CheckRoom(ClientId client, absl::Span<const std::string> patterns) const;
  // Adds its cost to *work, as Glob does. REQUIRES: the name has at most kPatternBytesMax bytes.
  void Subscribe(ClientId client, Topic topic, const std::string& name, size_t* work);
  // REQUIRES: the client has subscribed to it.
  void Unsubscribe(ClientId client, Topic topic, const std::string& name);
  bool WantsKeyEvents() const { return names_for_key_events_ > 0; }
  // The next four are thread-safe. VisitNames ends when `visit` returns false. It holds no lock during a
  // visit, and may miss names that come or go meanwhile. CountReceivers returns how many messages Publish
  // would deliver.
  void VisitNames(Topic topic, absl::FunctionRef<bool(absl::string_view)> visit) const;
  size_t CountNames(Topic topic) const;
  size_t CountSubscribers(Topic topic, const std::string& name) const;
  size_t CountReceivers(const Publication& publication) const;
  size_t pattern_bytes() const { return pattern_bytes_; }
  // Returns the client with the largest share of the patterns, unless all patterns together are cheap.
  std::optional<ClientId> CostliestClient() const;

  // Both return the work of matching and delivering. `deliver` must not change the subscriptions.
  size_t Publish(const Publication& publication, Deliver deliver) const;
  size_t Publish(const std::string& stored_key, const KeyEvent& event, Deliver deliver) const;

 private:
  struct Subscribers {
    std::optional<Glob> glob;  // Of a pattern.
    std::set<ClientId> clients;
  };
  using Visit = absl::FunctionRef<void(Topic, const std::string& name, const std::set<ClientId>&)>;

  auto& Of(Topic topic) { return names_[static_cast<size_t>(topic)]; }
  const auto& Of(Topic topic) const { return names_[static_cast<size_t>(topic)]; }
  bool Has(char letter) const { return letters_.find(letter) != std::string::npos; }
  // Visits the subscriptions that receive the publication, and returns the work.
  size_t Match(const Publication& publication, Visit visit) const;

  static constexpr absl::string_view kAllClasses = "g$lshzxetd";  // What the letter A stands for.

  std::string letters_ = std::string(kAllClasses) + "KE";  // Without A.
  bool is_configured_ = false;
  mutable absl::Mutex mutex_;  // For changes of names_, and for reads on other threads.
  std::array<std::map<std::string, Subscribers>, kTopics.size()> names_;  // By Topic.
  size_t names_for_key_events_ = 0;
  size_t pattern_bytes_ = 0;  // Of all distinct patterns.
  size_t pattern_subscriptions_ = 0;
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_COMMANDS_SUBSCRIPTIONS_H_
