// Reads with a session. They wait until the node has caught up, as in the server's SessionGate.
#include <algorithm>
#include <utility>

#include "services/common/error.h"
#include "services/kv/core/value/version.h"
#include "tests/sim/node.h"

namespace lamppost::sim {
namespace {

// Shorter than the client's timeout.
constexpr uint64_t kSessionWaitMs = 600;

}  // namespace

void Node::ReadOnceCaughtUp(const Request& request) {
  const bool is_rejected = readiness_ != kv::Readiness::kReady;
  if (is_rejected || kv::MayServe(view_->version_vector, request.session)) return Read(request);
  waiting_reads_.push_back(request);
  After(1000 * kSessionWaitMs, Thread::kPort,
        [this, client = request.client, attempt = request.attempt] { GiveUpRead(client, attempt); });
}

void Node::ServeWaitingReads() {
  std::vector<Request> waiting;
  waiting.swap(waiting_reads_);
  for (Request& request : waiting) {
    if (kv::MayServe(view_->version_vector, request.session)) {
      Read(request);
    } else {
      waiting_reads_.push_back(std::move(request));
    }
  }
}

void Node::GiveUpRead(ClientIndex client, uint64_t attempt) {
  for (auto it = waiting_reads_.begin(); it != waiting_reads_.end(); ++it) {
    if (it->client != client || it->attempt != attempt) continue;
    const Request request = std::move(*it);
    waiting_reads_.erase(it);
    Reply reply;
    reply.status = MakeRetryableError(absl::StatusCode::kUnavailable, "SESSION_AHEAD",
                                      "the node has not caught up with the session", 200);
    return Answer(request, std::move(reply));
  }
}

}  // namespace lamppost::sim
