// A client for one etcd cluster. Calls go to one member until it fails, then to the next. Debian 12 has no
// C++ client for etcd.
#ifndef LAMPPOST_SERVICES_RPC_STORAGE_ETCD_CLIENT_H_
#define LAMPPOST_SERVICES_RPC_STORAGE_ETCD_CLIENT_H_

#include <grpcpp/client_context.h>
#include <grpcpp/support/status.h>

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <thread>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "absl/synchronization/mutex.h"
#include "absl/time/time.h"
#include "etcd/rpc.grpc.pb.h"
#include "etcd/rpc.pb.h"
#include "services/common/address.h"
#include "services/rpc/core/request_id.h"
#include "services/rpc/core/request_store.h"

namespace lamppost::rpc {

// Thread-safe. Connects at the first call.
class EtcdChannels {
 public:
  struct Endpoint {
    std::string address;  // host:port.
    std::unique_ptr<etcdserverpb::KV::Stub> kv;
    std::unique_ptr<etcdserverpb::Lease::Stub> lease;
  };
  using CallFn = std::function<grpc::Status(const Endpoint&, grpc::ClientContext*)>;

  // Needs at least one address.
  explicit EtcdChannels(const std::vector<Address>& addresses);

  // The index of the endpoint for new calls.
  size_t present() const { return present_.load(std::memory_order_relaxed); }
  const Endpoint& endpoint(size_t index) const { return endpoints_[index]; }
  // Evaluates the result of a call to this endpoint. After a temporary error, further calls go to the next
  // endpoint, and the result is UNAVAILABLE (REQUEST_STORE_UNAVAILABLE, with a retry delay): the call may or
  // may not have taken effect. If etcd has rejected the call: REQUEST_STORE_REFUSED.
  absl::Status CheckResult(size_t index, const grpc::Status& status);

  // Makes a synchronous call to the present endpoint. Errors as above.
  absl::Status Call(absl::Duration timeout, const CallFn& call);
  absl::StatusOr<etcdserverpb::TxnResponse> Txn(absl::Duration timeout,
                                                const etcdserverpb::TxnRequest& request);

  // "host:2379, host2:2379", for messages.
  std::string Describe() const;

 private:
  std::vector<Endpoint> endpoints_;
  std::atomic<size_t> present_{0};
};

// Sets the deadline of a call.
void SetTimeout(absl::Duration timeout, grpc::ClientContext* context);

// Converts operations into etcd transactions, and their responses into answers. Each operation is a single
// transaction, so it is atomic, and durable once answered.
//
// Keys below /lamppost/rpc/NAME/ (docs/on-disk-format.md): records/ID, owners/NAME, expiry_bounds/MS,
// clock, format. The revision of a record is etcd's mod_revision, which
// is never reused.
//
// Pure; thread-safe.
class EtcdCodec {
 public:
  // `name`: EtcdAddress::name.
  explicit EtcdCodec(absl::string_view name);

  etcdserverpb::TxnRequest Encode(const StoreOperation& operation) const;
  // The answer has the status DATA_LOSS (DATA_CORRUPT) if the data in etcd is invalid.
  StoreAnswer Decode(const NumberedOperation& operation, const etcdserverpb::TxnResponse& response) const;

  // Creates the keys for format and clock if there is no format.
  etcdserverpb::TxnRequest EncodeSetUp() const;
  // Reads these keys.
  etcdserverpb::TxnRequest EncodeReadClock() const;
  // Returns the reserved limit. FAILED_PRECONDITION (FORMAT_UNKNOWN), DATA_LOSS (DATA_CORRUPT).
  absl::StatusOr<uint64_t> DecodeReadClock(const etcdserverpb::TxnResponse& response) const;

  // Writes a new owner name that is attached to the lease.
  etcdserverpb::TxnRequest EncodeAddOwner(const std::string& owner, int64_t lease) const;

  std::string OwnerKey(absl::string_view owner) const;
  std::string RecordKey(const RequestId& id) const;

 private:
  const std::string prefix_;
  const std::string records_prefix_;
  const std::string owners_prefix_;
  const std::string expiry_bounds_prefix_;
  const std::string clock_key_;
  const std::string format_key_;
};

// Announces that this server is alive, with a key that is attached to an etcd lease. etcd deletes the key if
// the lease is not renewed within its TTL. A slow server keeps its key; a server that has crashed or stopped
// for longer than the TTL loses its key.
class EtcdLease {
 public:
  // kRevoke releases the name at once. kAbandon leaves the name until the TTL has passed, as after a crash.
  enum class End { kRevoke, kAbandon };

  // Both must outlive this object.
  EtcdLease(EtcdChannels* channels, const EtcdCodec* codec, int64_t ttl_s)
      : channels_(channels), codec_(codec), ttl_s_(ttl_s) {}
  ~EtcdLease() { Stop(End::kAbandon); }
  EtcdLease(const EtcdLease&) = delete;
  EtcdLease& operator=(const EtcdLease&) = delete;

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

#endif  // LAMPPOST_SERVICES_RPC_STORAGE_ETCD_CLIENT_H_
