// Limits the responses that clients request but do not read.
//
// gRPC keeps a response in memory until its client reads it, without a limit. This class counts the unread
// bytes of each connection. A connection with too many of them gets no further responses. If all connections
// together have too many, the one with the oldest unread response is reset.
//
// Thread-safe.
#ifndef LAMPPOST_SERVICES_SERVER_UNREAD_ANSWERS_H_
#define LAMPPOST_SERVICES_SERVER_UNREAD_ANSWERS_H_

#include <grpcpp/server_context.h>
#include <grpcpp/support/byte_buffer.h>

#include <atomic>
#include <cstdint>
#include <functional>
#include <list>
#include <memory>
#include <string>
#include <utility>

#include "absl/base/thread_annotations.h"
#include "absl/container/flat_hash_map.h"
#include "absl/status/status.h"
#include "absl/synchronization/mutex.h"

namespace lamppost {

class UnreadAnswers : public std::enable_shared_from_this<UnreadAnswers> {
 public:
  // Resets a client's connection; see ConnectionGuard::Reset.
  using ResetFn = std::function<void(const std::string& peer)>;

  // Create it as a shared pointer, because gRPC can free responses after the server has stopped.
  UnreadAnswers(uint64_t bytes_max, ResetFn reset) : bytes_max_(bytes_max), reset_(std::move(reset)) {}

  // Returns the same response, which counts as unread until gRPC has sent or dropped it. It must consist of
  // one slice. Small responses do not count: gRPC itself needs more memory for each open call.
  grpc::ByteBuffer Count(const grpc::ServerContextBase& caller, grpc::ByteBuffer response);

  // Returns OK if the caller's connection may get another response, otherwise RESOURCE_EXHAUSTED
  // (ANSWERS_UNREAD) with a retry delay.
  absl::Status Check(const grpc::ServerContextBase& caller) const;

 private:
  struct Response;
  struct Connection {
    uint64_t bytes = 0;
    bool is_reset = false;
  };

  void Remove(const Response& response);
  uint64_t ConnectionBytesMax() const;

  const uint64_t bytes_max_;
  const ResetFn reset_;
  // Sum over all connections that have not been reset. Written under the mutex.
  std::atomic<uint64_t> bytes_{0};
  mutable absl::Mutex mutex_;
  // Connections with unread responses, by the client's address.
  absl::flat_hash_map<std::string, Connection> connections_ ABSL_GUARDED_BY(mutex_);
  std::list<std::string> peers_ ABSL_GUARDED_BY(mutex_);  // Of each unread response, the oldest first.
};

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_UNREAD_ANSWERS_H_
