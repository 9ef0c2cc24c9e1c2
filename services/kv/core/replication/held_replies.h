// Replies to writes that asked for several copies (`replicas`). Each one waits until enough members have the
// write on stable storage, or until its time is up.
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
    size_t wanted;      // Members that must have the write.
    uint64_t until_ms;  // On the replicator's clock.
    bool is_undoable;
  };
  // Returns the number of members that have a write on stable storage.
  using CountHolders = absl::FunctionRef<size_t(const Timestamp&)>;

  explicit HeldReplies(size_t replies_max) : replies_max_(replies_max) {}

  // INVALID_ARGUMENT (REPLICAS_TOO_MANY): there are fewer members. RESOURCE_EXHAUSTED (OVERLOADED): too many
  // replies wait.
  absl::Status Check(const Proposal& proposal, size_t members) const;
  // REQUIRES: Check has accepted the proposal, which asks for several copies (`replicas`).
  void Add(const Proposal& proposal, WriteResult result);
  // Makes the next TakeDue answer all waiting writes, with the copies known so far.
  void EndWaits() { is_ending_ = true; }
  // Appends the replies whose writes have enough members, and DEADLINE_EXCEEDED (REPLICAS_PENDING) for those
  // whose time is up.
  void TakeDue(uint64_t now_ms, CountHolders count_holders, std::vector<Reply>* replies);

  const std::vector<HeldReply>& replies() const { return replies_; }

 private:
  const size_t replies_max_;
  std::vector<HeldReply> replies_;
  bool is_ending_ = false;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_HELD_REPLIES_H_
