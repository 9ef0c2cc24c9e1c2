// Reads the chunks of a CatchUp or a FullSync, optionally one chunk ahead and on another thread.
//
// All chunks come from the scan's snapshot, so their content does not depend on when they are read. Not
// thread-safe, except for the functions that ReadNext returns.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_READ_AHEAD_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_READ_AHEAD_H_

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <utility>

#include "absl/status/statusor.h"
#include "services/common/check.h"

namespace lamppost::kv {

template <typename Scan>
class ReadAhead {
 public:
  using Chunk = typename Scan::Chunk;

  explicit ReadAhead(std::unique_ptr<Scan> scan) : state_(std::make_shared<State>()) {
    state_->scan = std::move(scan);
  }
  ReadAhead(ReadAhead&&) = default;
  ReadAhead& operator=(ReadAhead&&) = default;

  // Returns the next chunk, and reads it now if ReadNext has not read it ahead. The arguments are those of
  // Scan::Next. REQUIRES: !IsReading().
  absl::StatusOr<Chunk> Next(const auto&... arguments) {
    LAMPPOST_CHECK(!IsReading(), "a scan belongs to one thread at a time");
    if (!state_->next) return state_->scan->Next(arguments...);
    return *std::exchange(state_->next, std::nullopt);
  }

  // Returns a function that reads the next chunk, which must exist. Run the function once, on any thread. The
  // function does nothing if this object no longer exists. REQUIRES: Next has returned the chunk that the
  // previous ReadNext produced.
  std::function<void()> ReadNext(uint64_t bytes_max) {
    LAMPPOST_CHECK(!IsReading() && !state_->next, "a scan reads one chunk ahead at most");
    state_->is_reading.store(true, std::memory_order_relaxed);
    return [weak = std::weak_ptr<State>(state_), bytes_max] {
      const std::shared_ptr<State> state = weak.lock();
      if (state == nullptr) return;
      state->next = state->scan->Next(bytes_max);
      state->is_reading.store(false, std::memory_order_release);
    };
  }
  // Whether the function that ReadNext returned has not finished yet.
  bool IsReading() const { return state_->is_reading.load(std::memory_order_acquire); }

  // While IsReading, use only members that Scan::Next does not change.
  const Scan& scan() const { return *state_->scan; }

 private:
  struct State {
    std::unique_ptr<Scan> scan;
    std::optional<absl::StatusOr<Chunk>> next;
    std::atomic<bool> is_reading{false};
  };

  std::shared_ptr<State> state_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_READ_AHEAD_H_
