#include "services/kv/driver/unconfirmed_answers.h"

#include "services/common/host.h"

namespace lamppost::kv {

std::optional<UnconfirmedAnswers::Verdict> UnconfirmedAnswers::Judge(const Condition& condition,
                                                                     uint64_t now_ms) const {
  if (condition.fsync <= fsynced_ && route_.MaySend(condition.route_version, condition.commit_number, now_ms))
    return Verdict::kSend;
  if (is_closed_ || condition.route_version != route_.version()) return Verdict::kLost;
  return std::nullopt;
}

// Judges again under the lock. Otherwise a TakeDue could run in between, and miss the waiting answer.
void UnconfirmedAnswers::Hold(const Condition& condition, Next next) {
  const uint64_t now_ms = MonotonicMs();
  std::optional<Verdict> verdict = Judge(condition, now_ms);
  if (!verdict) {
    absl::MutexLock lock(&mutex_);
    verdict = Judge(condition, now_ms);
    if (!verdict) {
      held_.emplace_back(condition, std::move(next));
      size_ = held_.size();
      return;
    }
  }
  next(*verdict);
}

std::vector<std::pair<UnconfirmedAnswers::Next, UnconfirmedAnswers::Verdict>> UnconfirmedAnswers::TakeDue(
    uint64_t fsynced) {
  fsynced_ = fsynced;
  std::vector<std::pair<Next, Verdict>> due;
  absl::MutexLock lock(&mutex_);
  const uint64_t now_ms = held_.empty() ? 0 : MonotonicMs();
  size_t kept = 0;
  for (auto& answer : held_) {
    if (const std::optional<Verdict> verdict = Judge(answer.first, now_ms)) {
      due.emplace_back(std::move(answer.second), *verdict);
    } else if (auto& place = held_[kept++]; &place != &answer) {
      place = std::move(answer);
    }
  }
  held_.resize(kept);
  size_ = kept;
  return due;
}

}  // namespace lamppost::kv
