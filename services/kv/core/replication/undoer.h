// The flow with which a former primary takes back the writes that no replica has confirmed. undo_log.h has
// the rule for which writes those are.
//
// A large undo continues in the next groups, also after a restart. The node may have half of a transaction
// meanwhile. So it counts as filling, rejects all writes, and exchanges none with its peers.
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
  // Sees each key whose writes an undo takes back, before the earlier version is merged again.
  using Observer = std::function<void(const std::string& key, const std::optional<Version>& earlier)>;

  Undoer(Parts* parts, Reconciler* reconciler) : parts_(*parts), reconciler_(*reconciler) {}

  void Observe(Observer observer) { observer_ = std::move(observer); }
  // Takes back the logged writes above this counter as if they had never happened. The ledger keeps their
  // first values (LedgerLimits). Forgets their request ids. Confirms all other writes, and returns the number
  // of keys. No effect after DATA_LOSS, or during an undo. REQUIRES: the incarnation is decided. No peer
  // should have these writes, or accept them later; otherwise a repair brings them back.
  absl::StatusOr<size_t> Begin(uint64_t kept_counter);
  // Whether an undo is in progress, and will end without the help of an operator.
  bool HasWork() const { return data_.IsUndoing() && node_.IsDecided() && node_.CanStore(); }
  // Does the share of one group. REQUIRES: HasWork().
  void TakeSteps();
  uint64_t undos() const { return undos_; }  // That this process has begun.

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
