#include "services/kv/core/replication/held_replies.h"

#include <utility>

#include "absl/strings/str_cat.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/common/reasons.h"

namespace lamppost::kv {
namespace {

absl::Status Pending(const WriteResult& result, size_t wanted, absl::string_view why) {
  absl::Status status = MakeError(
      absl::StatusCode::kDeadlineExceeded, reasons::kReplicasPending,
      absl::StrCat(
          why, ": ", result.replicas, " of ", wanted,
          " requested replicas have the write on stable storage; the write is kept and replicated further"));
  status = WithMetadata(std::move(status), "have", absl::StrCat(result.replicas));
  status = WithMetadata(std::move(status), "wanted", absl::StrCat(wanted));
  const Timestamp& version = result.version;
  return WithMetadata(
      std::move(status), "version",
      absl::StrCat(version.counter, "/", version.origin.node_id, "/", version.origin.incarnation));
}

}  // namespace

absl::Status HeldReplies::Check(const Proposal& proposal, size_t members) const {
  if (proposal.replicas > members) {
    return InvalidInput(reasons::kReplicasTooMany,
                        absl::StrCat(proposal.replicas, " replicas were requested, but the cluster has ",
                                     members, members == 1 ? " member" : " members"));
  }
  if (proposal.replicas > 1 && replies_.size() >= replies_max_) {
    return MakeRetryableError(absl::StatusCode::kResourceExhausted, reasons::kOverloaded,
                              "too many writes are waiting for other members", 200);
  }
  return absl::OkStatus();
}

void HeldReplies::Add(const Proposal& proposal, WriteResult result) {
  LAMPPOST_CHECK(replies_.size() < replies_max_, "Check has found room for the reply");
  replies_.push_back(
      {proposal.id, std::move(result), proposal.replicas, proposal.replicas_until_ms, proposal.is_undoable});
}

void HeldReplies::TakeDue(uint64_t now_ms, CountHolders count_holders, std::vector<Reply>* replies) {
  size_t kept = 0;
  for (HeldReply& held : replies_) {
    held.result.replicas = count_holders(held.result.version);
    if (held.result.replicas >= held.wanted) {
      replies->push_back({held.id, std::move(held.result), held.is_undoable});
    } else if (is_ending_ || now_ms >= held.until_ms) {
      const char* why = is_ending_ ? "the node is shutting down" : "the deadline is near";
      replies->push_back({held.id, Pending(held.result, held.wanted, why), held.is_undoable});
    } else {
      std::swap(replies_[kept], held);
      ++kept;
    }
  }
  replies_.resize(kept);
}

}  // namespace lamppost::kv
