// The subscriptions of one client. Keeps those of all clients in step, and makes the driver report changes of
// keys only while a client wants them.
//
// Belongs to the server's thread.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SESSION_SUBSCRIBER_H_
#define LAMPPOST_SERVICES_KV_REDIS_SESSION_SUBSCRIBER_H_

#include <array>
#include <cstddef>
#include <cstdint>
#include <set>
#include <string>

#include "services/kv/driver/driver.h"
#include "services/kv/redis/commands/subscriptions.h"

namespace lamppost::kv::redis {

class Subscriber {
 public:
  // Both pointers must outlive this object. Remove all names before it is destroyed.
  Subscriber(uint64_t client, Subscriptions* all, Driver* driver)
      : client_(client), all_(all), driver_(driver) {}

  // Both are idempotent. All three add their cost to *work_ns.
  void Add(Topic topic, const std::string& name, size_t* work_ns);
  void Remove(Topic topic, const std::string& name, size_t* work_ns);
  // Removes names, the patterns first, until *work_ns has reached kSliceWorkNs. Returns whether none is left.
  bool RemoveSome(size_t* work_ns);
  // Moves all names to a new object.
  Subscriber Take();

  const std::set<std::string>& NamesOf(Topic topic) const { return names_[static_cast<size_t>(topic)]; }
  bool empty() const { return bytes_ == 0; }
  size_t bytes() const { return bytes_; }
  bool WantsKeyEvents() const { return names_for_key_events_ > 0; }

 private:
  const uint64_t client_;
  Subscriptions* const all_;
  Driver* const driver_;
  std::array<std::set<std::string>, kTopics.size()> names_;  // By Topic.
  size_t bytes_ = 0;
  size_t names_for_key_events_ = 0;
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SESSION_SUBSCRIBER_H_
