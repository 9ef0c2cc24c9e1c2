// Announces that this server is alive, with a key that is attached to an etcd lease. etcd deletes the key if
// the lease is not renewed within its TTL. A slow server keeps its key; a server that has crashed or stopped
// for longer than the TTL loses its key.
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

  // Takes a name and starts a thread that keeps it alive. Makes one attempt; errors as for
  // EtcdChannels::Call.
  absl::Status Start() ABSL_LOCKS_EXCLUDED(mutex_);
  // May take as long as a call. Idempotent.
  void Stop(End end) ABSL_LOCKS_EXCLUDED(mutex_);

  // Empty before Start. Only etcd knows whether the lease is valid: the name stays while etcd is unreachable,
  // and is replaced when etcd reports that the lease has ended. Thread-safe.
  std::string owner() const ABSL_LOCKS_EXCLUDED(mutex_);

 private:
  enum class LeaseState { kActive, kExpired };

  absl::Status TakeName() ABSL_LOCKS_EXCLUDED(mutex_);
  absl::StatusOr<LeaseState> KeepAlive();
  void Run();
  // Returns false if the lease was stopped before the time had passed.
  bool Wait(absl::Duration duration) ABSL_LOCKS_EXCLUDED(mutex_);

  EtcdChannels* const channels_;
  const EtcdCodec* const codec_;
  const int64_t ttl_s_;

  // Used by the thread, once it runs.
  int64_t lease_ = 0;
  absl::Duration granted_;  // The TTL that etcd granted, which may be longer.

  mutable absl::Mutex mutex_;
  std::string owner_ ABSL_GUARDED_BY(mutex_);
  bool stopping_ ABSL_GUARDED_BY(mutex_) = false;
  std::thread thread_;
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_STORAGE_ETCD_LEASE_H_
