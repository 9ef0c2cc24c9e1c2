// Building blocks for the gRPC streams of both servers.
#ifndef LAMPPOST_SERVICES_SERVER_GRPC_STREAM_H_
#define LAMPPOST_SERVICES_SERVER_GRPC_STREAM_H_

#include <grpcpp/grpcpp.h>

#include <functional>
#include <optional>
#include <utility>

#include "absl/base/thread_annotations.h"
#include "absl/status/status.h"
#include "absl/synchronization/mutex.h"

namespace lamppost {

// Rejects a stream at once. Reactor is a type such as grpc::ServerBidiReactor<Request, Response>.
template <typename Reactor>
class RefusedStream final : public Reactor {
 public:
  explicit RefusedStream(const grpc::Status& status) { this->Finish(status); }
  void OnDone() override { delete this; }
};

// Decides when a stream ends its call.
//
// gRPC forbids operations after Finish, and Finish during a write. OnDone, which usually deletes the stream,
// may run on another thread as soon as Finish has been called. So a stream announces its operations here, and
// ends its call only through Close. Thread-safe.
class StreamLifecycle {
 public:
  // finish: calls the stream's Finish. Called once.
  explicit StreamLifecycle(std::function<void(const absl::Status&)> finish) : finish_(std::move(finish)) {}

  // Call it before an operation. False: the call is ending, so the operation must not start.
  bool Begin() {
    absl::MutexLock lock(&mutex_);
    if (end_) return false;
    ++operations_;
    return true;
  }
  // As Begin, for an operation that is useful while the call is ending, such as TryCancel. False: the call
  // has ended.
  bool BeginLast() {
    absl::MutexLock lock(&mutex_);
    if (is_finished_) return false;
    ++operations_;
    return true;
  }
  // Call it after an operation for which Begin or BeginLast has returned true. May delete the stream.
  void End() {
    std::optional<absl::Status> status;
    {
      absl::MutexLock lock(&mutex_);
      --operations_;
      status = TakeEnd();
    }
    if (status) Finish(*status);
  }
  // Ends the call once no operation is in progress. The first status counts. May delete the stream.
  void Close(const absl::Status& status) {
    std::optional<absl::Status> end;
    {
      absl::MutexLock lock(&mutex_);
      if (!end_) end_ = status;
      end = TakeEnd();
    }
    if (end) Finish(*end);
  }

  // True if no operation is in progress and Close has not been called.
  bool IsIdle() const {
    absl::MutexLock lock(&mutex_);
    return operations_ == 0 && !end_;
  }
  // True once Close has been called.
  bool IsClosing() const {
    absl::MutexLock lock(&mutex_);
    return end_.has_value();
  }
  // True once the call has ended.
  bool IsFinished() const {
    absl::MutexLock lock(&mutex_);
    return is_finished_;
  }

 private:
  // Returns the status if the caller must finish the call. If not, another thread may finish it and delete
  // the stream as soon as the mutex is released.
  std::optional<absl::Status> TakeEnd() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_) {
    if (!end_ || operations_ > 0 || is_finished_) return std::nullopt;
    is_finished_ = true;
    return end_;
  }
  void Finish(const absl::Status& status) {
    const auto finish = finish_;  // This object may be deleted during the call.
    finish(status);
  }

  const std::function<void(const absl::Status&)> finish_;
  mutable absl::Mutex mutex_;
  int operations_ ABSL_GUARDED_BY(mutex_) = 0;
  std::optional<absl::Status> end_ ABSL_GUARDED_BY(mutex_);
  bool is_finished_ ABSL_GUARDED_BY(mutex_) = false;
};

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_GRPC_STREAM_H_
