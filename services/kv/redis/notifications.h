// Keyspace notifications: the subscriptions of all clients, and the messages that an event causes
// (https://redis.io/docs/latest/develop/pubsub/keyspace-notifications/).
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_REDIS_NOTIFICATIONS_H_
#define LAMPPOST_SERVICES_KV_REDIS_NOTIFICATIONS_H_

#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/strings/string_view.h"
#include "absl/types/span.h"
#include "services/kv/core/value/key_events.h"
#include "services/kv/redis/glob.h"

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

  // Each event is compared with all patterns. So this fails, with a text for the client, if subscribing to
  // these patterns would exceed a limit for all clients together.
  absl::Status CheckRoom(ClientId client, absl::Span<const std::string> patterns) const;
  // Adds its cost to *work, as Glob does. REQUIRES: the name has at most kPatternBytesMax bytes.
  void Subscribe(ClientId client, Topic topic, const std::string& name, size_t* work);
  // REQUIRES: the client has subscribed to it.
  void Unsubscribe(ClientId client, Topic topic, const std::string& name);
  bool HasSubscribers() const { return !channels_.empty() || !patterns_.empty(); }
  size_t pattern_bytes() const { return pattern_bytes_; }
  // Returns the client with the largest share of the patterns, unless all patterns together are cheap.
  std::optional<ClientId> CostliestClient() const;

  // Returns the work of matching and delivering. `deliver` must not change the subscriptions.
  size_t Publish(const KeyEvent& event, Deliver deliver) const;

 private:
  struct Pattern {
    Pattern(absl::string_view text, size_t* work) : glob(text, work) {}
    Glob glob;
    std::set<ClientId> clients;
  };

  bool Has(char letter) const { return letters_.find(letter) != std::string::npos; }
  size_t Send(const std::string& channel, absl::string_view payload, Deliver deliver) const;

  static constexpr absl::string_view kAllClasses = "g$lshzxetd";  // What the letter A stands for.

  std::string letters_ = std::string(kAllClasses) + "KE";  // Without A.
  std::map<std::string, std::set<ClientId>> channels_;
  std::map<std::string, Pattern> patterns_;
  size_t pattern_bytes_ = 0;  // Of all distinct patterns.
  size_t pattern_subscriptions_ = 0;
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_NOTIFICATIONS_H_
