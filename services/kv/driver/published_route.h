// The decisions of Failover as of the latest commit, for the threads that serve clients. Without a Failover,
// nothing is published, and the node executes all calls.
//
// Thread-safe.
#ifndef LAMPPOST_SERVICES_KV_DRIVER_PUBLISHED_ROUTE_H_
#define LAMPPOST_SERVICES_KV_DRIVER_PUBLISHED_ROUTE_H_

#include <atomic>
#include <cstdint>
#include <optional>
#include <utility>

#include "absl/synchronization/mutex.h"
#include "services/kv/core/failover/route.h"
#include "services/kv/core/failover/unconfirmed_keys.h"

namespace lamppost::kv {

class RawNode;

class PublishedRoute {
 public:
  PublishedRoute() { route_.kind = Route::Kind::kExecute; }

  Route route() const;
  // Unset without a Failover.
  std::optional<FailoverStatus> status() const;
  // Of route(). On the driver's thread, it stays the same for all inputs of a group.
  uint64_t version() const { return version_; }
  // The same if its kind is kExecute, and otherwise unset.
  std::optional<uint64_t> executing_version() const;
  // Rises with each change of route().
  uint64_t changes() const { return changes_; }
  // The commit number for output that is complete now, and shows these keys or any; see UnconfirmedKeys.
  uint64_t CommitNumberFor(const KeySet& keys) const;
  uint64_t commit_number() const { return commit_number_; }
  bool HasUnconfirmed() const { return commit_number_ > confirmed_; }
  // Whether output with this commit number may be sent to a connection of this route version. now_ms:
  // MonotonicMs, read after the output was complete.
  bool MaySend(uint64_t route_version, uint64_t commit_number, uint64_t now_ms) const {
    return commit_number <= confirmed_ && now_ms < lease_ends_ms_ && route_version == version_;
  }
  // Changes whenever MaySend may have become true for some output of the present route version.
  std::pair<uint64_t, uint64_t> permission() const { return {confirmed_, lease_ends_ms_}; }
  // Whether clients have a primary, and this node its lease if it is that primary.
  bool Serves(uint64_t now_ms) const;

  // For the node's host: the first between RawNode::Stage and Commit, the second after a group or an fsync.
  // REQUIRES: the node has a Failover.
  void AddCommit(const RawNode& node);
  void Publish(const RawNode& node);
  // The parts of these.
  void AddCommit(UnconfirmedKeys::Commit commit, const Route& route);
  void Publish(const Route& route, uint64_t lease_ends_ms, const FailoverStatus& status);
  void Confirm(uint64_t fsynced, const Clearance& clearance);
  void ExtendLease(uint64_t lease_ends_ms) { lease_ends_ms_ = lease_ends_ms; }

 private:
  static constexpr uint64_t kNotExecuting = UINT64_MAX;

  mutable absl::Mutex mutex_;
  Route route_ ABSL_GUARDED_BY(mutex_);
  std::optional<FailoverStatus> status_ ABSL_GUARDED_BY(mutex_);
  mutable absl::Mutex keys_mutex_;
  UnconfirmedKeys keys_ ABSL_GUARDED_BY(keys_mutex_);
  std::atomic<uint64_t> version_{0};
  std::atomic<uint64_t> executing_version_{0};
  std::atomic<uint64_t> changes_{0};
  std::atomic<uint64_t> commit_number_{0};
  std::atomic<uint64_t> confirmed_{0};
  std::atomic<uint64_t> lease_ends_ms_{UINT64_MAX};
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_DRIVER_PUBLISHED_ROUTE_H_
