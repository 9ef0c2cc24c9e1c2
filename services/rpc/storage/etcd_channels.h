// A client for one etcd cluster. Calls go to one member until it fails, then to the next. Debian 12 has no
// C++ client for etcd.
#ifndef LAMPPOST_SERVICES_RPC_STORAGE_ETCD_CHANNELS_H_
#define LAMPPOST_SERVICES_RPC_STORAGE_ETCD_CHANNELS_H_

#include <grpcpp/client_context.h>
#include <grpcpp/support/status.h>

#include <atomic>
#include <cstddef>
#include <cstring>
#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "etcd/rpc.grpc.pb.h"
#include "etcd/rpc.pb.h"
#include "services/common/address.h"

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
  // may not have taken effect. If etcd has rejected the call: REQUEST_STORE_REFUSED, or StoreIsFull.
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

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_STORAGE_ETCD_CHANNELS_H_
