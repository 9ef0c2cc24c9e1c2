// Revokes the rights that a witness has given to the pairs which a restored store replaces.
//
// A restored store has a new cluster id, and so a record of its own. Suppose that a host of the old pair
// returns. The old record would let it serve the old data beside the backup. So the restored node overwrites
// that record with kRestoredPair, and then deletes kPredecessorsFile. A restore counts as a force, so the
// version of the record does not matter. An undo revokes the rights of the restored pair in the same way.
//
// If nobody has confirmed that the predecessor is meant to end, the restore may be a drill (kUnlessActive).
// The node then decides once, as soon as the witness can tell. It must not wait for an active pair to pause,
// because it would then stop that pair during its next restart.
//
// | the witness shows the pair as          | the node                                    |
// | inactive, and has run for kWatchMs     | overwrites the record                       |
// | active for kWatchMs                    | leaves the record alone, and logs a warning |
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

// Not thread-safe, except for Observe.
class Predecessors {
 public:
  // Reads the file in this data directory, if there is one. Ignores WitnessLinkOptions::on_answer.
  Predecessors(const std::string& directory, WitnessLinkOptions options, WitnessCaller caller);

  // Takes the latest answer, and makes the next call. Repeats failed calls without a limit. Never blocks.
  // Skips the node's own cluster id, because an undo may put back a store of the same pair.
  void Poll(uint64_t own_cluster_id, uint64_t now_ms);
  // Takes the latest status of the witness. It must come from another link, because a read of a
  // predecessor's record makes that pair look active.
  void Observe(const v1::StatusResponse& of_witness);

 private:
  // Longer than a stopped pair looks active, and than a running pair needs to reach a restarted witness.
  static constexpr uint64_t kWatchMs = 10'000;

  std::optional<WitnessAnswer> TakeAnswer();
  // Returns whether the last pair is still in use, or nothing if the witness cannot tell yet.
  std::optional<bool> JudgeActivity(uint64_t now_ms);
  void FinishLastPair();

  const std::string path_;
  const WitnessCaller caller_;
  std::vector<uint64_t> cluster_ids_;  // Those that are left. The call is about the last one.
  bool spares_active_pairs_ = false;
  bool is_known_inactive_ = false;  // This and the next member are about the last pair.
  std::optional<uint64_t> active_since_ms_;
  std::optional<WitnessCall> call_;
  uint64_t next_call_ms_ = 0;
  absl::Mutex mutex_;
  std::optional<WitnessAnswer> answer_ ABSL_GUARDED_BY(mutex_);
  std::optional<v1::StatusResponse> status_ ABSL_GUARDED_BY(mutex_);  // Until JudgeActivity takes it.
  std::optional<WitnessLink> link_;  // Last, because its destructor waits for the answer.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_LINKS_PREDECESSORS_H_
