// Requests an answer from a thread that may be stuck. Callers wait for a limited time, and concurrent callers
// share one request. Thread-safe.
#ifndef LAMPPOST_SERVICES_SERVER_MONITORING_COALESCED_REQUEST_H_
#define LAMPPOST_SERVICES_SERVER_MONITORING_COALESCED_REQUEST_H_

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <utility>

#include "absl/base/thread_annotations.h"
#include "absl/synchronization/mutex.h"
#include "absl/time/time.h"

namespace lamppost {

template <typename Answer>
class CoalescedRequest {
 public:
  // The answering thread calls this function once, even if no caller waits any more.
  using AnswerFn = std::function<void(Answer)>;
  // Forwards the request. Must not block.
  using PostFn = std::function<void(AnswerFn)>;

  explicit CoalescedRequest(PostFn post) : post_(std::move(post)) {}

  // Returns an answer that was given after this call began, or nothing at the time limit. Sends a request
  // unless an earlier one is still pending.
  std::optional<Answer> Await(absl::Duration limit) {
    const std::shared_ptr<State> state = state_;
    uint64_t before = 0;
    bool posts = false;
    {
      absl::MutexLock lock(&state->mutex);
      before = state->answers;
      posts = !std::exchange(state->is_pending, true);
    }
    if (posts) {
      post_([state](Answer answer) {
        absl::MutexLock lock(&state->mutex);
        state->latest = std::move(answer);
        ++state->answers;
        state->is_pending = false;
      });
    }
    absl::MutexLock lock(&state->mutex);
    const auto answered = [&state, before]()
                              ABSL_NO_THREAD_SAFETY_ANALYSIS { return state->answers != before; };
    if (!state->mutex.AwaitWithTimeout(absl::Condition(&answered), limit)) return std::nullopt;
    return state->latest;
  }

 private:
  struct State {
    absl::Mutex mutex;
    bool is_pending ABSL_GUARDED_BY(mutex) = false;
    uint64_t answers ABSL_GUARDED_BY(mutex) = 0;
    std::optional<Answer> latest ABSL_GUARDED_BY(mutex);
  };

  const PostFn post_;
  // Outlives this object while an answer is pending.
  const std::shared_ptr<State> state_ = std::make_shared<State>();
};

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_MONITORING_COALESCED_REQUEST_H_
