#include "services/kv/redis/session/subscriber.h"

#include <utility>

#include "services/kv/redis/session/limits.h"

namespace lamppost::kv::redis {
namespace {

size_t BytesOfSubscription(const std::string& name) {
  constexpr size_t kOverheadBytes = 256;
  return kOverheadBytes + 2 * name.size();
}

size_t WorkNsFor(const std::string& name) {
  return 2000 + 4 * name.size();
}

}  // namespace

void Subscriber::Add(Topic topic, const std::string& name, size_t* work_ns) {
  *work_ns += WorkNsFor(name);
  if (!names_[static_cast<size_t>(topic)].insert(name).second) return;
  bytes_ += BytesOfSubscription(name);
  if (MayReceiveKeyEvents(topic, name)) ++names_for_key_events_;
  all_->Subscribe(client_, topic, name, work_ns);
  driver_->ReportKeyEvents(all_->WantsKeyEvents());
}

void Subscriber::Remove(Topic topic, const std::string& name, size_t* work_ns) {
  *work_ns += WorkNsFor(name);
  if (names_[static_cast<size_t>(topic)].erase(name) == 0) return;
  bytes_ -= BytesOfSubscription(name);
  if (MayReceiveKeyEvents(topic, name)) --names_for_key_events_;
  all_->Unsubscribe(client_, topic, name);
  driver_->ReportKeyEvents(all_->WantsKeyEvents());
}

bool Subscriber::RemoveSome(size_t* work_ns) {
  for (const Topic topic : {Topic::kPattern, Topic::kChannel, Topic::kShard}) {
    while (!NamesOf(topic).empty() && *work_ns < kSliceWorkNs)
      Remove(topic, std::string(*NamesOf(topic).begin()), work_ns);
  }
  return empty();
}

Subscriber Subscriber::Take() {
  Subscriber taken(client_, all_, driver_);
  taken.names_.swap(names_);
  taken.bytes_ = std::exchange(bytes_, 0);
  taken.names_for_key_events_ = std::exchange(names_for_key_events_, 0);
  return taken;
}

}  // namespace lamppost::kv::redis
