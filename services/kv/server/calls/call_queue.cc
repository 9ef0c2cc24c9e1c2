#include "services/kv/server/calls/call_queue.h"

#include <cstdint>
#include <optional>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/reasons.h"

namespace lamppost::kv {
namespace {

thread_local const CallQueue* queue_of_this_thread = nullptr;

}  // namespace

absl::Status CheckRequestSize(size_t bytes, size_t bytes_max) {
  if (bytes <= bytes_max) return absl::OkStatus();
  return InvalidInput(reasons::kRequestUnreadable, absl::StrCat("the request has more than the ", bytes_max,
                                                                " bytes that its method allows"));
}

void CallQueue::Post(const std::string& peer, Work work) {
  constexpr int64_t kRetryDelayMs = 100;
  std::optional<Work> rejected = queue_.Push(peer, std::move(work));
  if (!rejected) {
    return threads_.Post([this] {
      queue_of_this_thread = this;
      queue_.Pop()(absl::OkStatus());
    });
  }
  (*rejected)(MakeRetryableError(absl::StatusCode::kResourceExhausted, reasons::kOverloaded,
                                 absl::StrCat("too many ", what_, " are waiting; retry"), kRetryDelayMs));
}

bool CallQueue::IsInTurn() const {
  return queue_of_this_thread == this;
}

}  // namespace lamppost::kv
