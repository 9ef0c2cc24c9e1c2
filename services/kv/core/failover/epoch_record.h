// The stored state of Failover, under kEpochKey. docs/internals/on-disk-format.md has its bytes.
//
// Pure.
#ifndef LAMPPOST_SERVICES_KV_CORE_FAILOVER_EPOCH_RECORD_H_
#define LAMPPOST_SERVICES_KV_CORE_FAILOVER_EPOCH_RECORD_H_

#include <cstdint>
#include <string>

#include "absl/status/statusor.h"
#include "services/clock/clock.h"
#include "services/kv/core/failover/heartbeat.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

struct EpochRecord {
  // These five as in ElectionState.
  uint64_t fence = 1;
  uint64_t claims = 0;
  Epoch epoch;
  bool is_store_new = false;
  bool is_store_blank = false;
  Loss loss = Loss::kNone;  // For which the node waits, whichever node has found it. Never kUnknown.
  // These two as in WitnessState.
  std::string witness_url;
  uint64_t store = 0;
  Durability durability = Durability::kSync;  // Of the process that has written the record.
  bool is_forced = false;                     // See Failover::Force.
  // That of the node's latest primary. It bounds a lease that the node has given before its restart.
  uint64_t primary_timeout_ms = 0;
  Origin writer;  // Of the writes in the undo log.
  // The parts of unfinished catch-ups that count as data, as in DataState::received. The node has served or
  // has been in sync with them, or they come from a snapshot.
  VersionVector accepted_parts;
  // The node has had a claim, and has since then neither followed its peer nor had it in sync.
  bool has_claimed_last = false;
  // Only one of the two nodes has a witness, and the peer may serve alone; see Failover::CompareWitnesses.
  bool yields_to_peer = false;
  bool has_abandoned_copy = false;  // See PairControl::AbandonCopy.
  std::string own_address;          // The latest Heartbeat::receiver_address. Empty without a witness.
  // The pair has served without this store, which has neither served nor been in sync since.
  bool has_missed_writes = false;
  // The latest value of `store` that the node has seen in the witness's record. 0: none.
  uint64_t recorded_store = 0;

  friend bool operator==(const EpochRecord&, const EpochRecord&) = default;
};

// REQUIRES: the writer has a node id.
std::string EncodeEpochRecord(const EpochRecord& record);
// Returns the default, which has no writer, if the store has none. DATA_LOSS: the record is damaged.
absl::StatusOr<EpochRecord> ReadEpochRecord(const StoreReader& store);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_FAILOVER_EPOCH_RECORD_H_
