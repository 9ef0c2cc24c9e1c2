// Revokes the rights that a witness has given to the pairs which a restored store replaces.
//
// A restored store has a new cluster id, and so a record of its own. Suppose that a host of the old pair
// returns. The old record would let it serve the old data beside the backup. So the restored node overwrites
// that record with kRestoredPair, and then deletes kPredecessorsFile. A restore counts as a force, so the
// version of the record does not matter.
#ifndef LAMPPOST_SERVICES_KV_SERVER_LINKS_PREDECESSORS_H_
#define LAMPPOST_SERVICES_KV_SERVER_LINKS_PREDECESSORS_H_

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/synchronization/mutex.h"
#include "services/kv/server/links/witness_link.h"

namespace lamppost::kv {

// Not thread-safe.
class Predecessors {
 public:
  // Reads the file in this data directory, if there is one. Ignores WitnessLinkOptions::on_answer.
  Predecessors(const std::string& directory, WitnessLinkOptions options, WitnessCaller caller);

  // Takes the latest answer, and makes the next call. Repeats failed calls without a limit. Never blocks.
  void Poll(uint64_t now_ms);

 private:
  std::optional<WitnessAnswer> TakeAnswer();

  const std::string path_;
  const WitnessCaller caller_;
  std::vector<uint64_t> cluster_ids_;  // Those that are left. The call is about the last one.
  std::optional<WitnessCall> call_;
  uint64_t next_call_ms_ = 0;
  absl::Mutex mutex_;
  std::optional<WitnessAnswer> answer_ ABSL_GUARDED_BY(mutex_);
  std::optional<WitnessLink> link_;  // Last, because its destructor waits for the answer.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_LINKS_PREDECESSORS_H_
