// A bounded queue in which clients take turns, so that one client can neither fill it nor delay the others by
// more than one item. Thread-safe.
#ifndef LAMPPOST_SERVICES_KV_SERVER_CALLS_FAIR_QUEUE_H_
#define LAMPPOST_SERVICES_KV_SERVER_CALLS_FAIR_QUEUE_H_

#include <algorithm>
#include <cstddef>
#include <deque>
#include <list>
#include <optional>
#include <string>
#include <utility>

#include "absl/base/thread_annotations.h"
#include "absl/synchronization/mutex.h"
#include "services/common/check.h"

namespace lamppost::kv {

template <typename Item>
class FairQueue {
 public:
  explicit FairQueue(size_t size_max) : room_(size_max) {}

  // If the queue overflows, removes and returns the newest item of the client with the most.
  std::optional<Item> Push(const std::string& client, Item item) {
    absl::MutexLock lock(&mutex_);
    auto line = std::ranges::find(lines_, client, &Line::client);
    if (line == lines_.end()) line = lines_.insert(line, Line{client, {}});
    line->items.push_back(std::move(item));
    if (room_ > 0) {
      --room_;
      return std::nullopt;
    }
    for (auto other = lines_.begin(); other != lines_.end(); ++other) {
      if (other->items.size() > line->items.size()) line = other;
    }
    Item newest = std::move(line->items.back());
    line->items.pop_back();
    if (line->items.empty()) lines_.erase(line);
    return newest;
  }

  // REQUIRES: the queue is not empty.
  Item Pop() {
    absl::MutexLock lock(&mutex_);
    LAMPPOST_CHECK(!lines_.empty(), "the queue has an item");
    lines_.splice(lines_.end(), lines_, lines_.begin());
    std::deque<Item>& items = lines_.back().items;
    Item oldest = std::move(items.front());
    items.pop_front();
    if (items.empty()) lines_.pop_back();
    ++room_;
    return oldest;
  }

 private:
  struct Line {
    std::string client;
    std::deque<Item> items;  // Not empty.
  };

  absl::Mutex mutex_;
  size_t room_ ABSL_GUARDED_BY(mutex_);
  std::list<Line> lines_ ABSL_GUARDED_BY(mutex_);  // The first one has the next turn.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_CALLS_FAIR_QUEUE_H_
