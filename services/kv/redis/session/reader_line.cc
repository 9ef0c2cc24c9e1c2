#include "services/kv/redis/session/reader_line.h"

namespace lamppost::kv::redis {

void ReaderLine::Join(Rank rank, uint64_t session, std::function<void()> wake) {
  if (waiting_.empty()) {
    post_(share_.WaitMs(), [this] {
      for (const auto& [position, wake] : std::exchange(waiting_, {})) wake();
    });
  }
  waiting_.try_emplace({rank, session}, std::move(wake));
}

// Each millisecond of a slice puts its session back by a second. Ranks are times, so no session waits for
// ever.
ReaderLine::Rank ReaderLine::Spend(TimeShare::Clock::time_point began) {
  const TimeShare::Clock::time_point now = TimeShare::Clock::now();
  share_.Spend(began, now);
  return now + 1000 * (now - began);
}

}  // namespace lamppost::kv::redis
