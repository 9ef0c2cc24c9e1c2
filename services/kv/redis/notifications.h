// Keyspace notifications: the subscriptions of all clients, and the messages that an event causes
// (https://redis.io/docs/latest/develop/pubsub/keyspace-notifications/).
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_REDIS_NOTIFICATIONS_H_
#define LAMPPOST_SERVICES_KV_REDIS_NOTIFICATIONS_H_

#include <array>
#include <cstddef>
#include <cstdint>
#include <map>
#include <set>
#include <string>

#include "absl/functional/function_ref.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/value/key_events.h"

namespace lamppost::kv::redis {

// SUBSCRIBE names a channel, PSUBSCRIBE a pattern of channels.
enum class Topic : uint8_t { kChannel = 0, kPattern = 1 };

class Notifications {
 public:
  using ClientId = uint64_t;
  struct Message {
    const std::string* pattern;  // Null: the client has subscribed to the channel itself.
    absl::string_view channel;
    absl::string_view payload;
  };
  using Deliver = absl::FunctionRef<void(ClientId, const Message&)>;

  // The setting notify-keyspace-events. Configure returns false, without any effect, for an unknown letter.
  bool Configure(absl::string_view letters);
  std::string configuration() const;

  void Subscribe(ClientId client, Topic topic, const std::string& name);
  // REQUIRES: the client has subscribed to it.
  void Unsubscribe(ClientId client, Topic topic, const std::string& name);
  // The size of all distinct patterns, with which each event is compared.
  size_t pattern_bytes() const { return pattern_bytes_; }
  bool HasPattern(const std::string& pattern) const { return subscribers_[1].contains(pattern); }
  bool HasSubscribers() const { return !subscribers_[0].empty() || !subscribers_[1].empty(); }

  // `deliver` must not change the subscriptions.
  void Publish(const KeyEvent& event, Deliver deliver) const;

 private:
  bool Has(char letter) const { return letters_.find(letter) != std::string::npos; }
  void Send(const std::string& channel, absl::string_view payload, Deliver deliver) const;

  static constexpr absl::string_view kAllClasses = "g$lshzxetd";  // What the letter A stands for.

  std::string letters_ = std::string(kAllClasses) + "KE";                 // Without A.
  std::array<std::map<std::string, std::set<ClientId>>, 2> subscribers_;  // By Topic and name.
  size_t pattern_bytes_ = 0;
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_NOTIFICATIONS_H_
