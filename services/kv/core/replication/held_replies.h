// Replies to writes that asked for several copies (`replicas`). Each reply waits until enough members have
// the write on stable storage, or until its time is up.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_HELD_REPLIES_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_HELD_REPLIES_H_

#include <cstddef>
#include <cstdint>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "services/kv/core/store/proposal.h"

namespace lamppost::kv {

class HeldReplies {
 public:
  struct HeldReply {
    ProposalId id;
    WriteResult result;
    size_t wanted;      // The number of members that must have the write.
    uint64_t until_ms;  // On the replicator's clock.
    bool is_undoable;
  };
  // Returns the number of members that have a write on stable storage.
  using CountHolders = absl::FunctionRef<size_t(const Timestamp&)>;

  explicit HeldReplies(size_t replies_max) : replies_max_(replies_max) {}

  // Checks whether the proposal's reply can be held. Fails with INVALID_ARGUMENT (REPLICAS_TOO_MANY) if
  // `proposal.replicas` exceeds `members`, and with RESOURCE_EXHAUSTED (OVERLOADED) if too many replies are
  // already waiting.
  absl::Status Check(const Proposal& proposal, size_t members) const;
  // Holds the reply of a successful write. REQUIRES: the proposal asks for several replicas, and Check has
  // accepted it.
  void Add(const Proposal& proposal, WriteResult result);
  // Makes the next TakeDue answer all waiting writes, each with the number of members known to have it so
  // far.
  void EndWaits() { is_ending_ = true; }
  // Appends the replies that are due: success if enough members have the write, and DEADLINE_EXCEEDED
  // (REPLICAS_PENDING) if the time for waiting is up.
  void TakeDue(uint64_t now_ms, CountHolders count_holders, std::vector<Reply>* replies);

  const std::vector<HeldReply>& replies() const { return replies_; }

 private:
  const size_t replies_max_;
  std::vector<HeldReply> replies_;
  bool is_ending_ = false;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_HELD_REPLIES_H_
