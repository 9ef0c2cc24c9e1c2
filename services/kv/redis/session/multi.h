// The transaction that a client prepares: its watched keys, and the commands since MULTI.
//
// Not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SESSION_MULTI_H_
#define LAMPPOST_SERVICES_KV_REDIS_SESSION_MULTI_H_

#include <cstddef>
#include <memory>
#include <optional>

#include "services/kv/redis/commands/job.h"

namespace lamppost::kv::redis {

class Multi {
 public:
  // `all` must outlive this object.
  explicit Multi(WatchedKeys* all) : all_(all) {}

  // Returns the client's watch, which begins now if it has none.
  const std::shared_ptr<WatchedKeys::Watch>& Watch();
  // REQUIRES: not IsOpen.
  void Open();
  bool IsOpen() const { return queue_.has_value(); }
  // Returns false, and lets EXEC fail, once the commands have exceeded bytes_max. REQUIRES: IsOpen.
  bool Enqueue(const Command* command, Request request, size_t bytes_max);
  // Whether a command with Command::kNeedsSession stays within kGapBytesMax. REQUIRES: IsOpen.
  bool HasRoomForGap(const Request& request) const;
  // Lets EXEC fail, if the transaction is open.
  void NoteError();
  // Ends the transaction, and returns its job. Returns nothing after an error. REQUIRES: IsOpen.
  std::optional<Job> Exec();
  // Ends the transaction, if any, and forgets the watched keys.
  void Discard();

  // REQUIRES: IsOpen.
  const Job& queued() const { return queue_->job; }
  size_t queued_bytes() const { return IsOpen() && !queued().invocations.empty() ? queued().bytes : 0; }
  size_t watched_bytes() const { return watch_ == nullptr ? 0 : watch_->bytes(); }

 private:
  struct Queue {
    Job job;
    size_t gap_bytes;
    bool has_error;
  };

  WatchedKeys* const all_;
  std::optional<Queue> queue_;
  std::shared_ptr<WatchedKeys::Watch> watch_;  // Its jobs share it.
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SESSION_MULTI_H_
