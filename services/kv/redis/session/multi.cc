#include "services/kv/redis/session/multi.h"

#include <utility>

#include "services/kv/redis/session/limits.h"

namespace lamppost::kv::redis {

const std::shared_ptr<WatchedKeys::Watch>& Multi::Watch() {
  if (watch_ == nullptr) watch_ = std::make_shared<WatchedKeys::Watch>(all_);
  return watch_;
}

void Multi::Open() {
  Job& job = queue_.emplace().job;
  job.is_exec = true;
  job.context.watch = watch_;
  if (watch_ != nullptr) job.flags = Command::kWatches;
}

bool Multi::HasRoomForGap(const Request& request) const {
  return queue_->gap_bytes + BytesOf(request) <= kGapBytesMax;
}

// After an error, further commands are not kept, because EXEC will not run them.
bool Multi::Enqueue(const Command* command, Request request, size_t bytes_max) {
  if (command->Has(Command::kNeedsSession)) queue_->gap_bytes += BytesOf(request);
  if (!queue_->has_error) queue_->job.Add(command, std::move(request));
  if (queue_->job.bytes <= bytes_max) return true;
  queue_->job.invocations.clear();
  NoteError();
  return false;
}

void Multi::NoteError() {
  if (queue_) queue_->has_error = true;
}

std::optional<Job> Multi::Exec() {
  std::optional<Job> job;
  if (!queue_->has_error) {
    job = std::move(queue_->job);
    job->bytes += watched_bytes();
  }
  Discard();
  return job;
}

void Multi::Discard() {
  queue_.reset();
  watch_.reset();
}

}  // namespace lamppost::kv::redis
