#include "services/kv/redis/session/reader_line.h"

namespace lamppost::kv::redis {

void ReaderLine::Join(TimeShare::Rank rank, uint64_t session, std::function<void()> wake) {
  if (waiting_.empty()) {
    post_(share_.WaitMs(MonotonicUs()), [this] {
      for (const auto& [position, wake] : std::exchange(waiting_, {})) wake();
    });
  }
  waiting_.try_emplace({rank, session}, std::move(wake));
}

TimeShare::Rank ReaderLine::Spend(uint64_t began_us) {
  const uint64_t now_us = MonotonicUs();
  share_.Spend(began_us, now_us);
  return TimeShare::RankAfter(now_us - began_us, now_us);
}

}  // namespace lamppost::kv::redis
