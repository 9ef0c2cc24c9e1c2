// The two narrow handles with which a host and the fail-over steer a Replicator. Neither is thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_CONTROLS_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_CONTROLS_H_

#include <optional>
#include <utility>

#include "services/kv/core/replication/replicator_view.h"

namespace lamppost::kv {

// The inputs of a host that RawNode need not see.
class HostControl {
 public:
  explicit HostControl(Parts* parts) : parts_(*parts) {}

  // Reads keys of this group's proposals together, which is faster.
  void Prefetch(absl::Span<const absl::string_view> keys) { parts_.data.table()->Prefetch(keys); }
  // Makes counters well beyond `counter` available with this group, which becomes urgent.
  void ReserveClock(uint64_t counter) { parts_.node.Reserve(counter); }
  // Ends all waits for other members. Their writes are answered with the replicas known so far.
  void EndReplicaWaits() { parts_.held_replies.EndWaits(); }
  // From now on, writes and Syncs fail with this status. REQUIRES: its reason is SHUTTING_DOWN.
  void RefuseWritesForGood(absl::Status why) { parts_.node.RefuseWrites(std::move(why), Exempt::kNothing); }
  // Adds trace events to the outputs. The node behaves the same and issues the same counters either way.
  void SetTracing(bool is_on) { is_on ? parts_.node.tracer()->Start() : parts_.node.tracer()->Stop(); }
  // Call it between groups; see KeyChanges.
  void SetKeyEvents(bool is_on) { parts_.data.table()->key_changes()->set_has_events(is_on); }

 private:
  Parts& parts_;
};

// All that Failover may change. A node of a cluster keeps the initial values.
class PairControl {
 public:
  PairControl(Parts* parts, Expirer* expirer, Undoer* undoer)
      : parts_(*parts), expirer_(*expirer), undoer_(*undoer) {}

  // The node exchanges writes only with peers that have the same fence, so it gets none of a former primary.
  // The initial fence 0 matches all others. Set the stored fence before the first group.
  void SetFence(uint64_t fence) {
    parts_.writer.EndEvent();
    parts_.node.SetFence(fence);
    parts_.sender.Renegotiate();
  }
  // These two take effect with the next group. Initially Authority::kShared and ExpiryDuty::kOwn.
  void SetAuthority(Authority authority) { parts_.authority = authority; }
  void SetExpiryDuty(ExpiryDuty duty) { expirer_.set_duty(duty); }
  // For a heartbeat; see Membership::NoteUnreadable.
  void NoteUnreadable(const ProcessId& sender, const Dialect& dialect) {
    parts_.members.NoteUnreadable(sender, dialect);
  }
  // While it is on, a provisional cluster id stays so, unless a member has a final one.
  void HoldClusterId(bool is_on) { parts_.holds_cluster_id = is_on; }

  // While it is on, the node keeps the earlier versions of undoable writes, and sends these writes at once.
  void LogUndoableWrites(bool is_on) { parts_.writer.LogUndoableWrites(is_on); }
  // Makes the logged writes up to this counter final.
  void Confirm(uint64_t counter) { parts_.data.undo_log()->Confirm(counter); }
  void DiscountUnconfirmed() { parts_.data.DiscountUnconfirmed(); }
  absl::StatusOr<size_t> Undo(uint64_t kept_counter) { return undoer_.Begin(kept_counter); }

  // For a primary: see Sender for what its followers get. REQUIRES: the index names a peer.
  void SetFollowerState(PeerIndex peer, FollowerState state) {
    parts_.members.mutable_peer(peer)->set_follower_state(state);
  }
  // For an in-sync replica: while an origin is set, the node refuses each message after which it might have
  // only a part of an event of that origin (Refusal::kBusy).
  void RequireWholeEvents(std::optional<Origin> origin) { parts_.whole_origin = std::move(origin); }

  // Whether the node has stopped filling in the middle of a full Sync over older data, because no member can
  // complete it. Some keys are then as the sender had them, and the others as they were before.
  bool HasOrphanedFullSync() const { return parts_.data.IsBehindGcWatermark() && !parts_.IsFilling(); }
  // Lets the node treat such data as complete, also after a restart. REQUIRES: HasOrphanedFullSync().
  void AbandonOrphanedFullSync() { parts_.data.CapGcWatermarks(); }
  // From now on, a part of the node's first copy does not make it filling. Call it again after a restart.
  void KeepPartOfFirstCopy() { parts_.keeps_part_of_first_copy = true; }
  // Stops filling, although a member may have the rest of the data. REQUIRES: the node is not undoing.
  void AbandonCopy() {
    KeepPartOfFirstCopy();
    parts_.data.AbandonCopy();
  }

 private:
  Parts& parts_;
  Expirer& expirer_;
  Undoer& undoer_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_CONTROLS_H_
