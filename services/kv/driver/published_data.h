// The node's data as gRPC clients see it.
//
// The store shows a commit before its fsync. With Durability::kSync, gRPC reads and watches must not show a
// write that a power failure can remove, but they should not wait for the disk either. So they read a
// snapshot, which follows the commits as their replies leave the node.
//
// At a pair, the snapshot of the primary also waits until the replica has its writes. Watches and sessions
// use it, so they show nothing that a fail-over can take back. Get and Scan read the store itself there, and
// their answers wait (unconfirmed_answers.h).
//
// The const functions are thread-safe. The others belong to the driver's thread.
#ifndef LAMPPOST_SERVICES_KV_DRIVER_PUBLISHED_DATA_H_
#define LAMPPOST_SERVICES_KV_DRIVER_PUBLISHED_DATA_H_

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <memory>

#include "services/kv/core/replication/node_state.h"
#include "services/kv/core/replication/watch_position.h"
#include "services/kv/core/store/proposal.h"
#include "services/kv/core/value/version_vector.h"
#include "services/kv/driver/published_version_vectors.h"
#include "services/kv/driver/read_clock.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

class ReplicatorView;
struct Output;

class PublishedData {
 public:
  // Both pointers must outlive this object. needs_confirmation: the node belongs to a pair.
  PublishedData(const ReplicatorView* replicator, const Store* committed, bool needs_confirmation);
  ~PublishedData();

  const Store* store() const;
  const ReadClock& clock() const { return clock_; }
  const PublishedVersionVectors* version_vectors() const { return &version_vectors_; }
  PublishedVersionVectors* version_vectors() { return &version_vectors_; }
  Readiness readiness() const { return readiness_; }
  // A change that stops the service shows at once, because Redis clients read the committed data. A change
  // that starts the service shows only after its fsync.
  NodeState state() const { return state_; }

  // Call it before the group reads the wall clock.
  void BeginGroup() { clock_.BeginGroup(); }
  // Call it after the commit of each group. awaited: as CommitPipeline::awaited.
  void Add(const Output& output, NodeState state, uint64_t awaited);
  // Confirms the groups so far in which this node has written no higher counter.
  void Confirm(uint64_t counter);
  // Shows the confirmed groups that have waited for this fsync or an earlier one. Call it between groups.
  void Publish(uint64_t fsynced);

 private:
  class SharedSnapshot;
  // The node after a group.
  struct View {
    uint64_t awaited;
    uint64_t next_expiry_unix_ms;  // As in Output.
    NodeState state;
    Readiness readiness;
    std::shared_ptr<const StoreReader> snapshot;
    WatchedData watched;
    VersionVector last_writes;
    uint64_t own_counter;  // The entry of this node in last_writes.
    bool is_confirmed;
  };

  void ShowVectors(const View& view);

  const ReplicatorView& replicator_;
  const Store& committed_;
  const bool needs_confirmation_;
  const std::unique_ptr<SharedSnapshot> store_;
  ReadClock clock_;
  PublishedVersionVectors version_vectors_;
  std::atomic<Readiness> readiness_{Readiness::kStarting};
  std::atomic<NodeState> state_{NodeState::kDecidingIncarnation};
  std::deque<View> waiting_;  // At most one for each commit that is not fsynced or not confirmed.
  size_t fsynced_views_ = 0;  // The first ones of waiting_. Their state and readiness have been published.
  // As of the latest group.
  Readiness latest_readiness_ = readiness_;
  NodeState latest_state_ = state_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_DRIVER_PUBLISHED_DATA_H_
