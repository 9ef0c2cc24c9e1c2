// Lets a node wait for the end of its calls to peers.
#ifndef LAMPPOST_SERVICES_KV_SERVER_LINKS_STREAM_COUNT_H_
#define LAMPPOST_SERVICES_KV_SERVER_LINKS_STREAM_COUNT_H_

#include "absl/synchronization/mutex.h"

namespace lamppost::kv {

// Counts the streams that gRPC has not finished yet. Thread-safe.
class StreamCount {
 public:
  void Add() {
    absl::MutexLock lock(&mutex_);
    ++count_;
  }
  void Remove() {
    absl::MutexLock lock(&mutex_);
    --count_;
  }
  void AwaitNone() {
    const auto none = [this]() ABSL_SHARED_LOCKS_REQUIRED(mutex_) { return count_ == 0; };
    absl::MutexLock lock(&mutex_);
    mutex_.Await(absl::Condition(&none));
  }

 private:
  absl::Mutex mutex_;
  int count_ ABSL_GUARDED_BY(mutex_) = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_LINKS_STREAM_COUNT_H_
