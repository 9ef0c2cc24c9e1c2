// The tombstones for a peer whose disk is too full for its catch-up.
//
// A catch-up goes by counter, so the deletions that would make room wait behind the values that do not fit.
// These tombstones therefore go ahead, one message at a time. They raise no version vector, and the catch-up
// sends them again.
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

// Belongs to one connection.
class EarlyTombstones {
 public:
  struct Chunk {
    std::vector<KeyedVersion> entries;
    uint64_t bytes = 0;
    bool last = true;
  };

  // Returns whether the answer has accepted the latest chunk.
  bool RecordAnswer(const SyncAnswer& answer, uint64_t now_ms);
  // Whether the peer has refused a message for lack of room in the last seconds.
  bool IsPeerFull(uint64_t now_ms) const;
  bool IsDue() const { return is_due_; }
  // Reads the tombstones above the stable counter that follow the last accepted chunk.
  // Errors are the store's.
  absl::StatusOr<Chunk> Next(const StoreReader& store, uint64_t stable, uint64_t bytes_max,
                             absl::FunctionRef<bool(const Timestamp&)> is_needed);
  // Call it with the sequence number of the chunk's message.
  void RecordSent(uint64_t sequence) { sequence_ = sequence; }

 private:
  std::optional<uint64_t> refused_ms_;
  bool is_due_ = false;
  std::string accepted_end_;  // A key of Space::kTombstones.
  // Of the latest chunk.
  std::string end_;
  bool has_more_ = false;
  std::optional<uint64_t> sequence_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_EARLY_TOMBSTONES_H_
