// Tracks whether a peer with the same version vector has different data than this node, and the repair
// (anti-entropy) of that difference.
//
// A repair reads the differing buckets twice. The first scan verifies the buckets against this node's content
// hash, so that corruption does not spread. The second scan sends their versions. The calls are:
//
//   Begin, OpenScan, Verify, OpenScan, Finish
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_OUTGOING_REPAIR_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_OUTGOING_REPAIR_H_

#include <cstdint>
#include <memory>
#include <optional>

#include "absl/status/status.h"
#include "services/kv/core/replication/full_sync.h"
#include "services/kv/core/replication/read_ahead.h"
#include "services/kv/core/value/content_hash.h"
#include "services/kv/core/value/version_vector.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

class OutgoingRepair {
 public:
  // Records that the content hashes of both nodes are equal.
  void RecordAgreement();
  // Records that the content hashes differ. Returns whether to compare the buckets now. The first comparison
  // is due after delay_ms, and later ones after pauses that double up to a minute.
  bool RecordDifference(uint64_t now_ms, uint64_t delay_ms);

  // Starts to repair the buckets that a comparison has found, if any. Bit i selects bucket i.
  // REQUIRES: !IsRunning().
  void Begin(uint64_t buckets);
  // The version vector and the hash must describe the snapshot. REQUIRES: IsRunning() and !HasScan().
  void OpenScan(std::unique_ptr<StoreReader> snapshot, VersionVector version_vector, const ContentHash& hash);
  // Ends the first scan after its last chunk. An error, as for FullSync::Verify, also ends the repair.
  // REQUIRES: HasScan() and !is_verified().
  absl::Status Verify();
  // Ends the repair after the last chunk of the second scan. REQUIRES: HasScan() and is_verified().
  void Finish();
  // Ends the repair, if one is running.
  void Interrupt();

  bool IsRunning() const { return buckets_ != 0; }
  bool HasScan() const { return scan_.has_value(); }
  bool IsReading() const { return scan_ && scan_->IsReading(); }
  bool is_verified() const { return is_verified_; }
  uint64_t buckets() const { return buckets_; }
  // REQUIRES: HasScan().
  ReadAhead<FullSync>* scan();
  // The version vector of the scan's snapshot.
  const VersionVector& version_vector() const { return version_vector_; }

  // The number of buckets that differed in the latest comparison; 0 after an agreement.
  uint32_t divergent_buckets() const { return divergent_buckets_; }
  // Counted since this process started.
  uint64_t repaired_buckets() const { return repaired_buckets_; }

 private:
  uint64_t differs_since_ms_ = 0;  // 0: the contents agree.
  uint64_t compare_at_ms_ = 0;
  uint64_t pause_ms_ = 0;  // The pause that ends at compare_at_ms_; 0 until the first comparison.

  uint64_t buckets_ = 0;                     // 0: no repair is running.
  bool is_verified_ = false;                 // Implies IsRunning().
  std::optional<ReadAhead<FullSync>> scan_;  // Implies IsRunning().
  VersionVector version_vector_;             // These two describe the snapshot of scan_.
  ContentHash hash_;

  uint32_t divergent_buckets_ = 0;
  uint64_t repaired_buckets_ = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_OUTGOING_REPAIR_H_
