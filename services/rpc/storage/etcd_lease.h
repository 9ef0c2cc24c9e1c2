// Announces that this server is alive, with a key that is attached to an etcd lease. etcd deletes the key if
// the lease is not renewed within its TTL. A slow server keeps its key; a server that has crashed or stopped
// for longer than the TTL loses its key. If such a server reaches etcd again, it writes the same key with a
// new lease, so that it still owns the runs that no other server has taken from it in the meantime.
#ifndef LAMPPOST_SERVICES_RPC_STORAGE_ETCD_LEASE_H_
#define LAMPPOST_SERVICES_RPC_STORAGE_ETCD_LEASE_H_

#include <cstdint>
#include <string>
#include <thread>

#include "absl/base/thread_annotations.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/synchronization/mutex.h"
#include "absl/time/time.h"
#include "services/common/host.h"
#include "services/rpc/storage/etcd_channels.h"
#include "services/rpc/storage/etcd_codec.h"

namespace lamppost::rpc {

class EtcdLease {
 public:
  // kRevoke releases the name at once. kAbandon leaves the name until the TTL has passed, as after a crash.
  enum class End { kRevoke, kAbandon };

  // Both must outlive this object.
  EtcdLease(EtcdChannels* channels, const EtcdCodec* codec, int64_t ttl_s)
      : channels_(channels), codec_(codec), ttl_s_(ttl_s) {}
  ~EtcdLease() { Stop(End::kAbandon); }

  // Writes the key, and starts a thread that keeps it alive. Makes one attempt; errors as for
  // EtcdChannels::Call.
  absl::Status Start();
  // May take as long as a call. Idempotent.
  void Stop(End end) ABSL_LOCKS_EXCLUDED(mutex_);

  // The random name in the key. Thread-safe.
  const std::string& owner() const { return owner_; }

 private:
  enum class LeaseState { kActive, kExpired };

  // Renews the lease, or replaces it if it has expired, and writes the key if the lease does not have it yet.
  absl::Status Refresh();
  absl::Status Grant();
  absl::StatusOr<LeaseState> KeepAlive();
  void Run();
  // Returns false if the lease was stopped before the time had passed.
  bool Wait(absl::Duration duration) ABSL_LOCKS_EXCLUDED(mutex_);

  EtcdChannels* const channels_;
  const EtcdCodec* const codec_;
  const int64_t ttl_s_;
  const std::string owner_ = RandomName();

  // Used by the thread, once it runs.
  int64_t lease_ = 0;       // 0: none.
  bool has_key_ = false;    // Whether the key is attached to lease_.
  absl::Duration granted_;  // The TTL that etcd granted, which may be longer.

  absl::Mutex mutex_;
  bool stopping_ ABSL_GUARDED_BY(mutex_) = false;
  std::thread thread_;
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_STORAGE_ETCD_LEASE_H_
