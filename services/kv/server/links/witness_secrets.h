// Finds the secrets that a witness still trusts, although its pair has replaced them.
//
// The witness lists the tags of its secrets and the ids of its pairs in its status, but does not know which
// pair uses which secret. Even a former secret of this pair may be in use, because a pair can be restored
// with the secret of a pair that is still running. So no secret is reported as old while another pair is
// active (active_pairs.h), or has a valid record.
#ifndef LAMPPOST_SERVICES_KV_SERVER_LINKS_WITNESS_SECRETS_H_
#define LAMPPOST_SERVICES_KV_SERVER_LINKS_WITNESS_SECRETS_H_

#include <string>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/synchronization/mutex.h"
#include "lamppost/kv/v1/status.pb.h"
#include "services/security/secret.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

// Returns StatusResponse.witnessed_cluster_ids for the store of a witness. Skips unreadable records.
std::vector<std::string> WitnessedClusterIds(const StoreReader& store);

// A node's knowledge of the secrets at its witness. Thread-safe.
class WitnessSecrets {
 public:
  // Takes the latest status of the witness.
  void Observe(const v1::StatusResponse& of_witness);

  // Sets the fields about secrets, if the witness answers. own: the secrets of the node, which may have none.
  void Fill(const security::Secrets& own, const std::string& cluster_id, v1::WitnessStatus* status) const;

 private:
  mutable absl::Mutex mutex_;
  std::vector<std::string> tags_ ABSL_GUARDED_BY(mutex_);
  std::vector<std::string> cluster_ids_ ABSL_GUARDED_BY(mutex_);  // Active, or with a valid record.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_LINKS_WITNESS_SECRETS_H_
