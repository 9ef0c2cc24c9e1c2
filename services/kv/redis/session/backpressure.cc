#include "services/kv/redis/session/backpressure.h"

#include <algorithm>

namespace lamppost::kv::redis {

uint64_t Backpressure::BytesFor(bool may_write) const {
  const uint64_t bytes = budget_.bytes();
  return bytes - (may_write ? std::min(bytes, budget_.reader_bytes()) : 0);
}

bool Backpressure::Admit(uint64_t session, Demand demand, bool may_write) {
  if (demand == Demand::kLittle) Leave(session);
  const uint64_t short_bytes = budget_.bytes_max() / 4 * 3;
  if (budget_.bytes() < short_bytes) shortage_.reset();
  if (BytesFor(may_write) < short_bytes) return true;
  if (!HasRoom(may_write)) return false;
  if (demand == Demand::kLittle) return true;
  const uint64_t now_ms = now_ms_();
  if (!shortage_) shortage_ = Shortage{now_ms};
  if (!shortage_->turn && demand == Demand::kLargeRequests) shortage_->turn = session;
  const uint64_t since_ms = waiting_since_ms_.try_emplace(session, now_ms).first->second;
  return shortage_->turn == session || now_ms >= shortage_->since_ms + kShortageMaxMs ||
         now_ms >= since_ms + kWaitMaxMs;
}

void Backpressure::Leave(uint64_t session) {
  waiting_since_ms_.erase(session);
  if (shortage_ && shortage_->turn == session) shortage_->turn.reset();
}

}  // namespace lamppost::kv::redis
