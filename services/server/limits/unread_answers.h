// Limits the responses that clients of gRPC and HTTP request but do not read.
//
// gRPC keeps a response in memory until its client reads it, without a limit. This class charges the unread
// bytes of each connection to a BufferBudget, and closes the connections that the budget evicts. A connection
// with too many unread bytes gets no further responses.
//
// Thread-safe.
#ifndef LAMPPOST_SERVICES_SERVER_LIMITS_UNREAD_ANSWERS_H_
#define LAMPPOST_SERVICES_SERVER_LIMITS_UNREAD_ANSWERS_H_

#include <grpcpp/server_context.h>
#include <grpcpp/support/byte_buffer.h>

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <utility>

#include "absl/base/thread_annotations.h"
#include "absl/container/node_hash_map.h"
#include "absl/status/status.h"
#include "absl/synchronization/mutex.h"
#include "services/server/limits/buffer_budget.h"

namespace lamppost {

class UnreadAnswers : public std::enable_shared_from_this<UnreadAnswers> {
 public:
  // Closes a client's connection; see ConnectionGuard::Close.
  using CloseFn = std::function<void(const std::string& peer, const std::string& why)>;

  // Create it as a shared pointer, because gRPC can free responses after the server has stopped.
  UnreadAnswers(std::shared_ptr<BufferBudget> budget, CloseFn close)
      : budget_(std::move(budget)), close_(std::move(close)) {}

  const std::shared_ptr<BufferBudget>& budget() const { return budget_; }

  // Counts the bytes as unread while the result exists. REQUIRES: bytes > 0.
  std::shared_ptr<void> Hold(const std::string& peer, uint64_t bytes);
  // Returns the same response, which counts as unread until gRPC has sent or dropped it. It must consist of
  // one slice. Small responses do not count: gRPC itself needs more memory for each open call.
  grpc::ByteBuffer Count(const grpc::ServerContextBase& caller, grpc::ByteBuffer response);

  // Returns OK if the caller's connection may get another response, otherwise RESOURCE_EXHAUSTED
  // (ANSWERS_UNREAD) with a retry delay. response_bytes: 0 if the size is not known yet.
  absl::Status Check(const grpc::ServerContextBase& caller, uint64_t response_bytes) const;

 private:
  uint64_t ConnectionBytesMax() const;

  const std::shared_ptr<BufferBudget> budget_;
  const CloseFn close_;
  mutable absl::Mutex mutex_;
  // Connections with unread responses, by the client's address.
  absl::node_hash_map<std::string, BufferBudget::Account> accounts_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_LIMITS_UNREAD_ANSWERS_H_
