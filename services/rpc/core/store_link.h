// The engine's link to its request store. It numbers the operations and routes their answers, tracks whether
// the store fails or is full, and reserves the counters of the Lamport clock in the store.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_RPC_CORE_STORE_LINK_H_
#define LAMPPOST_SERVICES_RPC_CORE_STORE_LINK_H_

#include <cstdint>
#include <functional>
#include <map>

#include "absl/status/status.h"
#include "services/clock/clock.h"
#include "services/rpc/core/engine_options.h"
#include "services/rpc/core/messages.h"
#include "services/rpc/core/request_store.h"

namespace lamppost::rpc {

class StoreLink {
 public:
  using OnAnswer = std::function<void(const StoreAnswer&, const Times&)>;

  // All arguments must outlive the link.
  StoreLink(const EngineOptions* options, LamportClock* clock, EngineOutput* output)
      : options_(*options), clock_(clock), output_(output) {}

  // Adds the operation to the output, and returns its number. `on_answer` may be null.
  uint64_t Submit(StoreOperation operation, OnAnswer on_answer);
  // Discards the answer to an operation. The operation may still take effect.
  void Ignore(uint64_t number) { pending_.erase(number); }
  void Answered(const StoreAnswer& answer, const Times& now);
  bool IsIdle() const { return pending_.empty(); }

  // True if the latest operation failed, and not because the store is full or a record is corrupt.
  bool fails() const { return fails_; }
  // The store's error while it is full, and otherwise OK.
  const absl::Status& room() const { return room_; }
  // The error for a call that needs the store. OK if the store neither fails nor is full.
  absl::Status Refusal() const;
  // While the store fails or is full, probes whether it has recovered.
  void Tick(const Times& now);
  uint64_t NextTickMs() const;
  // Ends probes and reservations for a shutdown. Other background work checks is_closing.
  void Close() { is_closing_ = true; }
  bool is_closing() const { return is_closing_; }

  // Advances the clock past the timestamps in the answer's record, as for a message from the server that
  // wrote the record. Returns false if the clock must reserve counters first. In that case the reservation
  // has begun, and the caller must repeat the operation, which has changed nothing.
  bool Observe(const StoreAnswer& answer);
  // Returns the timestamp of a new event. If the store has been unavailable for so long that the reserved
  // counters are used up, repeats the last counter instead of failing.
  Timestamp NextTimestamp();
  // Reserves counters beyond `counter`.
  void Reserve(uint64_t counter);
  void ReserveIfLow();

 private:
  bool NeedsCounters() const;
  bool NeedsProbe() const;

  const EngineOptions& options_;
  LamportClock* const clock_;
  EngineOutput* const output_;

  std::map<uint64_t, OnAnswer> pending_;  // By the number of the operation.
  uint64_t next_number_ = 1;
  bool fails_ = false;
  absl::Status room_;
  bool is_checking_room_ = false;
  uint64_t probe_at_ms_ = 0;
  bool is_reserving_ = false;
  uint64_t wanted_clock_limit_ = 0;  // A limit requested while another reservation was pending, or 0.
  bool is_closing_ = false;
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_CORE_STORE_LINK_H_
