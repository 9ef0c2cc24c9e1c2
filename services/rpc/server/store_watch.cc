#include "services/rpc/server/store_watch.h"

#include <algorithm>

namespace lamppost::rpc {

const char* Describe(StoreState state) {
  if (state == StoreState::kAvailable) return "serving";
  return state == StoreState::kFull ? "the request store is full" : "the request store cannot be reached";
}

void StoreWatch::Submitted(size_t operations, uint64_t now_ms) {
  in_progress_ += operations;
  if (!doubtful_since_ms_) doubtful_since_ms_ = now_ms;
}

void StoreWatch::Answered(uint64_t number, AnswerKind kind, uint64_t now_ms) {
  --in_progress_;
  if (number == probe_) {
    probe_.reset();
    next_probe_ms_ = now_ms + kProbeIntervalMs;
  }
  if (kind == AnswerKind::kUnavailable) return;
  doubtful_since_ms_.reset();
  if (in_progress_ > 0) doubtful_since_ms_ = now_ms;
}

bool StoreWatch::TakeProbe(uint64_t number, uint64_t now_ms) {
  if (probe_ || now_ms < next_probe_ms_) return false;
  probe_ = number;
  Submitted(1, now_ms);
  return true;
}

StoreState StoreWatch::StateAt(uint64_t now_ms) const {
  const bool failed = doubtful_since_ms_ && now_ms >= *doubtful_since_ms_ + kFailureTimeoutMs;
  return failed ? StoreState::kUnavailable : StoreState::kAvailable;
}

uint64_t StoreWatch::NextMs(uint64_t now_ms) const {
  return probe_ ? now_ms + kProbeIntervalMs : std::max(now_ms, next_probe_ms_);
}

}  // namespace lamppost::rpc
