// Lets the sessions of users who may not write take turns on the server's thread.
//
// Together they have a TimeShare. So however many of them there are, another session waits for one of their
// slices at most. While the share is used up, they wait in a line, in which cheap sessions pass costly ones.
//
// Belongs to the server's thread.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SESSION_READER_LINE_H_
#define LAMPPOST_SERVICES_KV_REDIS_SESSION_READER_LINE_H_

#include <cstdint>
#include <functional>
#include <map>
#include <utility>

#include "services/common/host.h"
#include "services/kv/core/node/time_share.h"
#include "services/kv/redis/session/options.h"

namespace lamppost::kv::redis {

class ReaderLine {
 public:
  explicit ReaderLine(Poster post) : post_(std::move(post)) {}

  // Whether a session may run commands now.
  bool IsOpen() const { return share_.WaitMs(MonotonicUs()) == 0; }
  // Calls `wake` once the line may be open. A session is in the line at most once.
  void Join(TimeShare::Rank rank, uint64_t session, std::function<void()> wake);
  // Counts a slice that ends now, and returns the new rank of its session.
  TimeShare::Rank Spend(uint64_t began_us);

 private:
  const Poster post_;
  TimeShare share_;
  std::map<std::pair<TimeShare::Rank, uint64_t>, std::function<void()>> waiting_;
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SESSION_READER_LINE_H_
