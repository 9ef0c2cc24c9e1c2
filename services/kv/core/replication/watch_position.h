// The position of a watch, the data that the watch reads, and the rules for resuming the watch on any node.
//
// Pure and thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_WATCH_POSITION_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_WATCH_POSITION_H_

#include <cstdint>
#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {

class ReplicatorView;

// Describes the snapshot of a node's store after one group.
struct WatchedData {
  VersionVector version_vector;
  // The writes that a watch reports: DataSet::LastWrites, and in a pair also the partially synced writes.
  VersionVector writes;
  VersionVector gc_watermark;  // DataState::key_gc_watermark.
  // The wall clock of the group. The group treated values with this expiry or an earlier one as absent.
  uint64_t unix_ms = 0;
  // Whether `writes` is sure to cover every version in the snapshot. Never true in a cluster.
  bool is_complete = true;
  bool is_of_pair = true;

  // Whether a watcher that has reached this vector, and has read no newer snapshot, has all data of this one.
  bool IsReportedUpTo(const VersionVector& reached) const {
    return is_complete && writes.IsCoveredBy(reached);
  }
};

// Describes the node's store. Call it between groups, on the replicator's thread.
WatchedData WatchedDataOf(const ReplicatorView& replicator);

struct WatchPosition {
  // Covers everything that the watcher has received.
  VersionVector reached;
  // For a watch that began by listing the existing keys: the writes in the first snapshot of that listing.
  // The watcher has never received a value that one of these writes deleted, and so does not need their
  // tombstones.
  VersionVector listed = {};

  // Fails with OUT_OF_RANGE (WATCH_TOO_OLD) if a tombstone that the watcher needs has been collected.
  absl::Status CheckGcWatermark(const VersionVector& gc_watermark) const;
};

// The parts of a WatchPosition that a session cannot hold. Clients treat its encoding as opaque.
struct ResumeToken {
  VersionVector listed;          // The entries of WatchPosition::listed that the watch has not reached yet.
  VersionVector beyond_session;  // The entries of WatchPosition::reached for partially synced writes.
  // Only in a pair: the writes that the watch's node had, and that the watch has not reached yet.
  VersionVector pending = {};
};

// An empty token has an empty encoding. Decoding fails with INVALID_ARGUMENT (SESSION_INVALID).
std::string EncodeResumeToken(const ResumeToken& token);
absl::StatusOr<ResumeToken> DecodeResumeToken(absl::string_view bytes);

// A position in the form that a client keeps. The client may also use the session for reads, so the session
// never exceeds a version vector; see RaiseByRead.
struct ResumePoint {
  VersionVector session;
  ResumeToken token = {};

  // Returns what a node's version vector must cover before the watch may resume on that node.
  VersionVector Required() const;
};

ResumePoint ResumePointOf(const WatchPosition& position, const WatchedData& data);

// Returns the position at which a watch starts on a node with this data. A watch that has reached nothing
// starts by listing the existing keys. REQUIRES: data.version_vector covers from.Required(). Errors:
// - OUT_OF_RANGE (WATCH_TOO_OLD), as for CheckGcWatermark.
// - UNAVAILABLE (FILLING): the watch would list the keys, but the node is receiving a full Sync, and may
// still
//   hold deleted keys.
// - FAILED_PRECONDITION (SESSION_LOST): the watcher has received partially synced writes that the node is
//   missing.
absl::StatusOr<WatchPosition> StartWatch(const ResumePoint& from, const WatchedData& data);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_WATCH_POSITION_H_
