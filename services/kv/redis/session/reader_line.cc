#include "services/kv/redis/session/reader_line.h"

namespace lamppost::kv::redis {

void ReaderLine::Join(TimeShare::Rank rank, uint64_t session, std::function<void()> wake) {
  if (waiting_.empty()) {
    post_(share_.WaitMs(), [this] {
      for (const auto& [position, wake] : std::exchange(waiting_, {})) wake();
    });
  }
  waiting_.try_emplace({rank, session}, std::move(wake));
}

TimeShare::Rank ReaderLine::Spend(TimeShare::Clock::time_point began) {
  share_.Spend(began);
  return TimeShare::RankAfter(TimeShare::Clock::now() - began);
}

}  // namespace lamppost::kv::redis
