#include "services/server/net/handshake_thread.h"

#include <utility>

#include "services/security/gate.h"

namespace lamppost {

void HandshakeThread::Post(uint64_t network, std::function<void()> step) {
  absl::MutexLock lock(&mutex_);
  steps_.Add(network, std::move(step));
  if (!thread_) thread_.emplace();
  thread_->Post([this] {
    mutex_.Lock();
    const std::function<void()> next = steps_.Take();
    mutex_.Unlock();
    next();
  });
}

void HandshakeThread::Prepare(const security::Chain& chain) const {
  if (gate_ != nullptr) gate_->Recognizes(/*authorization=*/"", chain);
}

}  // namespace lamppost
