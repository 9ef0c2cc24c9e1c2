// The calls of a node with a damaged store to its peers. They also work while the store is closed.
#ifndef LAMPPOST_SERVICES_KV_SERVER_DAMAGE_CALLS_H_
#define LAMPPOST_SERVICES_KV_SERVER_DAMAGE_CALLS_H_

#include <string>
#include <thread>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/synchronization/notification.h"
#include "services/kv/core/replication/extract.h"
#include "services/kv/server/settings.h"

namespace lamppost::kv {

// A peer that has accepted an offer.
struct Heir {
  std::string node_id;
  VersionVector version_vector;
};

// Call the methods of ReplicationService, and return their errors. They block, and cancel the call once
// `goes_on` returns false.
absl::StatusOr<Heir> CallOffer(const Settings& settings, const Address& peer, const Legacy& legacy,
                               absl::FunctionRef<bool()> goes_on);
absl::Status CallVouch(const Settings& settings, const Address& peer, absl::FunctionRef<bool()> goes_on);

// Repeats an empty offer to each peer until it is destroyed, so that elections wait for this node's writes.
// Starts a thread for each peer.
class StandingOffer {
 public:
  StandingOffer(Settings settings, const std::vector<Address>& peers, ClusterId cluster_id);
  ~StandingOffer();
  StandingOffer(const StandingOffer&) = delete;
  StandingOffer& operator=(const StandingOffer&) = delete;

 private:
  const Settings settings_;
  absl::Notification ended_;
  std::vector<std::thread> threads_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_DAMAGE_CALLS_H_
