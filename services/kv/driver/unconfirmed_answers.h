// Holds the gRPC answers of a pair's primary until they may leave.
//
// The rule is that of a Redis reply, PublishedRoute::MaySend. An answer that can never meet it, because the
// route has a new version, is released as lost.
//
// Thread-safe.
#ifndef LAMPPOST_SERVICES_KV_DRIVER_UNCONFIRMED_ANSWERS_H_
#define LAMPPOST_SERVICES_KV_DRIVER_UNCONFIRMED_ANSWERS_H_

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <utility>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/functional/any_invocable.h"
#include "absl/synchronization/mutex.h"
#include "services/kv/driver/published_route.h"

namespace lamppost::kv {

class UnconfirmedAnswers {
 public:
  enum class Verdict { kSend, kLost };
  using Next = absl::AnyInvocable<void(Verdict)>;

  struct Condition {
    uint64_t route_version = 0;  // In which the call has run.
    uint64_t commit_number = 0;  // From PublishedRoute::CommitNumberFor.
    uint64_t fsync = 0;          // A commit that must be fsynced, too, as in CommitPipeline.
  };

  // The route must outlive this object.
  explicit UnconfirmedAnswers(const PublishedRoute* route) : route_(*route) {}

  // Call it when the answer is complete. Calls `next` at once if the verdict is already known.
  void Hold(const Condition& condition, Next next);
  // Call it after each change of the published route, from one thread at a time. The caller passes each
  // verdict to its function. fsynced: as CommitPipeline::fsynced.
  std::vector<std::pair<Next, Verdict>> TakeDue(uint64_t fsynced);
  // All present and future answers are lost.
  void Close() { is_closed_ = true; }

  size_t size() const { return size_; }

 private:
  // Unset: the answer has to wait.
  std::optional<Verdict> Judge(const Condition& condition, uint64_t now_ms) const;

  const PublishedRoute& route_;
  std::atomic<uint64_t> fsynced_{0};
  std::atomic<bool> is_closed_{false};
  std::atomic<size_t> size_{0};
  absl::Mutex mutex_;
  std::vector<std::pair<Condition, Next>> held_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_DRIVER_UNCONFIRMED_ANSWERS_H_
