// Rolls back the writes of a former primary that no replica has confirmed. It is one of the flows of parts.h.
// undo_log.h has the rule for which writes are rolled back.
//
// A large rollback continues over several groups, and also after a restart. The node may have half of a
// transaction in the meantime. So the node is in the state `filling`, rejects all writes, and exchanges no
// writes with its peers.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_UNDOER_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_UNDOER_H_

#include <functional>
#include <optional>
#include <string>
#include <utility>

#include "services/kv/core/replication/reconciler.h"

namespace lamppost::kv {

class Undoer {
 public:
  // Called for each key that is rolled back, before its earlier version is restored.
  using Observer = std::function<void(const std::string& key, const std::optional<Version>& earlier)>;

  Undoer(Parts* parts, Reconciler* reconciler) : parts_(*parts), reconciler_(*reconciler) {}

  void Observe(Observer observer) { observer_ = std::move(observer); }
  // Starts to roll back the writes in the undo log above `kept_counter`, as if they had never happened, and
  // forgets their request ids. The ledger records the rolled-back values until it reaches the limits for a
  // rollback (LedgerLimits). Confirms all other logged writes. Returns the number of affected keys. Has no
  // effect if it fails with DATA_LOSS, or if a rollback is already in progress.
  //
  // REQUIRES: the incarnation is decided. No peer should have the rolled-back writes or accept them later,
  // because a repair would then bring them back.
  absl::StatusOr<size_t> Begin(uint64_t kept_counter);
  // Whether a rollback is in progress, and can continue without the help of an operator.
  bool HasWork() const { return data_.IsUndoing() && node_.IsDecided() && node_.CanStore(); }
  // Rolls back as many keys as one group may handle. REQUIRES: HasWork().
  void TakeSteps();
  uint64_t undos() const { return undos_; }  // The number of rollbacks that this process has begun.

 private:
  void UndoKey(UndoLog::Step step);

  Parts& parts_;
  const ReplicatorOptions& options_ = parts_.options;
  Group& group_ = parts_.group;
  LocalNode& node_ = parts_.node;
  DataSet& data_ = parts_.data;
  Writer& writer_ = parts_.writer;
  Merger& merger_ = parts_.merger;
  Sender& sender_ = parts_.sender;
  Ledger& ledger_ = parts_.ledger;
  Reconciler& reconciler_;
  Observer observer_;
  uint64_t undos_ = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_UNDOER_H_
