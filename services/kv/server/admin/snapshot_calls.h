// Streams snapshot files to callers of AdminService.
#ifndef LAMPPOST_SERVICES_KV_SERVER_ADMIN_SNAPSHOT_CALLS_H_
#define LAMPPOST_SERVICES_KV_SERVER_ADMIN_SNAPSHOT_CALLS_H_

#include <cstddef>
#include <cstdint>
#include <functional>
#include <string>
#include <vector>

#include "absl/container/flat_hash_set.h"
#include "absl/synchronization/mutex.h"
#include "grpcpp/grpcpp.h"
#include "services/kv/server/calls/node_context.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

class SnapshotStream;

// Fails if the node knows that it lacks acknowledged writes, or that it gets no new ones. A restore takes the
// newest backup, so such a node must not save one. FAILED_PRECONDITION: NODE_REMOVED. UNAVAILABLE:
// DUPLICATE_NODE_ID, WRITES_MISSING. Driver thread only.
absl::Status CheckNotOutdated(const ReplicatorView& replicator, const Driver& driver);

struct SnapshotCallsOptions {
  std::string cluster;
  std::function<uint64_t()> estimate_bytes;  // Returns the approximate size of a snapshot. Thread-safe.
  size_t calls_max = 4;  // Concurrent calls. Beyond it: RESOURCE_EXHAUSTED (TOO_MANY_SNAPSHOTS).
  // Returns SnapshotHeader::users. Runs on the driver's thread.
  std::function<std::string()> users = [] { return ""; };
  // If a caller reads nothing for this long, or falls this far behind the minimum rate, the node releases its
  // snapshot, which occupies disk space, and sends no more data. The caller receives the error if it
  // continues to read within the same time again. Otherwise the node cancels the call.
  uint64_t stall_ms_max = 60'000;
  uint64_t bytes_per_second_min = uint64_t{64} << 10;
  size_t message_bytes_max = size_t{256} << 10;
};

// Implements AdminService.Snapshot: sends a snapshot file while reads and writes continue.
//
// The driver's thread takes the snapshot between two groups, when the store matches the replicator's state
// exactly. gRPC's threads then read the snapshot message by message, each after the previous message has been
// sent, so a slow reader costs no memory.
//
// The first message waits until the snapshot's writes have left the node's undo log. Later writes do not
// delay it. After an undo, the call takes a new snapshot. The writes of the peer need no wait, because a node
// undoes no write that its peer has stored. SNAPSHOT_CONDITION_NONE skips this wait.
//
// Thread-safe.
class SnapshotCalls {
 public:
  // Both must outlive this object.
  SnapshotCalls(SnapshotCallsOptions options, NodeContext* node_context, Storage* storage)
      : options_(std::move(options)), node_context_(node_context), storage_(storage) {}
  // All calls must have ended; see AwaitEnd.
  ~SnapshotCalls() = default;

  grpc::ServerWriteReactor<grpc::ByteBuffer>* Start(grpc::CallbackServerContext* context,
                                                    const grpc::ByteBuffer* request);

  // Continues the calls that wait for a confirmation, and ends stalled ones. Call it periodically. Does not
  // block.
  void Poll(uint64_t now_ms);
  // Rejects new calls, and ends each running one with its next message.
  void Drain();
  // Blocks until all calls have ended and released their snapshots. Call it after the server has stopped.
  void AwaitEnd();

 private:
  friend class SnapshotStream;
  // Lets the next Poll continue the call. Returns false after Drain.
  bool Postpone(SnapshotStream* stream);
  void Remove(SnapshotStream* stream);
  bool IsDraining() const;

  const SnapshotCallsOptions options_;
  NodeContext* const node_context_;
  Storage* const storage_;
  mutable absl::Mutex mutex_;
  absl::flat_hash_set<SnapshotStream*> streams_ ABSL_GUARDED_BY(mutex_);
  std::vector<SnapshotStream*> postponed_ ABSL_GUARDED_BY(mutex_);
  bool draining_ ABSL_GUARDED_BY(mutex_) = false;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_ADMIN_SNAPSHOT_CALLS_H_
