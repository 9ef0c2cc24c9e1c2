// Finds the secrets that a witness still trusts, although its pair has replaced them.
//
// The witness lists the tags of its secrets and the ids of its pairs in its status, but does not know which
// pair uses which secret. A secret is reported as old only if no other pair can be expected to need it:
//
// | a secret that this process | is not reported if                                                     |
// | has never had              | another pair is active (active_pairs.h), or has a valid record         |
// | has had                    | there are more other active pairs than secrets of the first kind       |
//
// The second case is that of a pair that was restored with the secret of a pair that is still running.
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
  // Takes the latest status of the witness. own: the present secrets of the node, which may have none.
  void Observe(const security::Secrets& own, const v1::StatusResponse& of_witness);

  // Sets the fields about secrets, if the witness answers.
  void Fill(const security::Secrets& own, const std::string& cluster_id, v1::WitnessStatus* status) const;

 private:
  mutable absl::Mutex mutex_;
  security::Secrets ever_own_ ABSL_GUARDED_BY(mutex_);
  // These three are from the witness.
  std::vector<std::string> tags_ ABSL_GUARDED_BY(mutex_);
  std::vector<std::string> cluster_ids_ ABSL_GUARDED_BY(mutex_);
  std::vector<std::string> active_cluster_ids_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_LINKS_WITNESS_SECRETS_H_
