// Sends clients the output that they have not requested: messages, notifications of changed keys, and the
// lines of MONITOR.
//
// Belongs to the server's thread, except for OnGroup.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SESSION_PUBLISHER_H_
#define LAMPPOST_SERVICES_KV_REDIS_SESSION_PUBLISHER_H_

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <set>
#include <string>
#include <utility>

#include "absl/strings/string_view.h"
#include "services/kv/redis/commands/subscriptions.h"
#include "services/kv/redis/session/options.h"
#include "services/kv/redis/session/session_list.h"
#include "services/kv/redis/session/subscriber.h"

namespace lamppost::kv::redis {

class Publisher {
 public:
  // Both pointers must outlive this object.
  Publisher(Poster post, const SessionList* sessions, const Subscriptions* subscriptions)
      : post_(std::move(post)), sessions_(*sessions), subscriptions_(*subscriptions) {}

  void Publish(const Publication& publication);
  // Call it on the driver's thread with the changes of each group.
  void OnGroup(absl::Span<const KeyChange> changes);
  // Ends the subscriptions of a client that leaves. If there are very many, that takes several turns.
  void Dismiss(Subscriber subscriber);

  void AddMonitor(uint64_t client) { monitors_.insert(client); }
  void RemoveMonitor(uint64_t client) { monitors_.erase(client); }
  bool HasMonitors() const { return !monitors_.empty(); }
  bool IsMonitor(uint64_t client) const { return monitors_.contains(client); }
  // Sends results of MonitorLine, which line feeds separate, to all monitors.
  void Show(absl::string_view lines);

 private:
  struct Notification {
    std::string key;
    KeyEvent event;

    size_t bytes() const { return sizeof(*this) + key.size(); }
  };

  void Deliver(uint64_t client, const Subscriptions::Message& message);
  void PublishSome();
  void CloseSubscribers();
  void DismissSome();

  const Poster post_;
  const SessionList& sessions_;
  const Subscriptions& subscriptions_;
  std::set<uint64_t> monitors_;
  std::deque<Subscriber> leaving_;
  std::deque<Notification> events_;           // Not published yet.
  std::atomic<size_t> unpublished_bytes_{0};  // Of these, and of the events on their way to this thread.
  // Of the largest group among them, which does not count, so that one command always fits. Driver's thread.
  size_t largest_bytes_ = 0;
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SESSION_PUBLISHER_H_
