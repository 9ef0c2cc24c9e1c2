// Sends tombstones ahead of a catch-up, to a peer whose disk is too full to accept the catch-up.
//
// A catch-up sends versions in the order of their counters, so the deletions that would free disk space wait
// behind the values that do not fit. The tombstones are therefore sent separately, one message at a time.
// These messages do not raise the peer's version vector, and the catch-up later sends the tombstones again.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_EARLY_TOMBSTONES_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_EARLY_TOMBSTONES_H_

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/status/statusor.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/value/version.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

// The progress of sending the early tombstones on one connection.
class EarlyTombstones {
 public:
  struct Chunk {
    std::vector<KeyedVersion> entries;
    uint64_t bytes = 0;
    bool last = true;
  };

  // Processes an answer of the peer. Returns whether the answer accepts the latest chunk.
  bool RecordAnswer(const SyncAnswer& answer, uint64_t now_ms);
  // Whether the peer has refused a message for lack of disk space in the last few seconds.
  bool IsPeerFull(uint64_t now_ms) const;
  bool IsDue() const { return is_due_; }
  // Returns the next tombstones after the last accepted chunk. Includes only tombstones whose counter is
  // above `stable` and for which `is_needed` holds. Returns the store's errors.
  absl::StatusOr<Chunk> Next(const StoreReader& store, uint64_t stable, uint64_t bytes_max,
                             absl::FunctionRef<bool(const Timestamp&)> is_needed);
  // Call it with the sequence number of the chunk's message.
  void RecordSent(uint64_t sequence) { sequence_ = sequence; }

 private:
  std::optional<uint64_t> refused_ms_;
  bool is_due_ = false;
  std::string accepted_end_;  // Where the last accepted chunk ended, as a key of Space::kTombstones.
  // The next three fields describe the latest chunk.
  std::string end_;
  bool has_more_ = false;
  std::optional<uint64_t> sequence_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_EARLY_TOMBSTONES_H_
