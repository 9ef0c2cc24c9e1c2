// Makes one or two nodes a pair: elects their primary, fences and undoes the writes of a former
// one, and hands over. A node serves without its peer only with a *claim*, which a witness grants
// (witness.h), or else the node's own timer. docs/reference/guarantees.md has the promises, and
// docs/internals/protocol.md the rules.
//
// | role      | becomes   | when                                                                |
// | any other | Replica   | it reaches a primary                                                |
// | Waiting   | Candidate | it reaches its peer, and has the better rank                        |
// | Waiting   | Voter     | its peer is a candidate; of two candidates, the higher id votes     |
// | Candidate | Primary   | it has the vote and all writes of its peer                          |
// | any other | Primary   | it gets a claim                                                     |
// | any other | Waiting   | it loses its peer or hands over, or the peer has served without it  |
//
// While a loss is pending (loss.h), the node neither stands for election nor takes a replica.
//
// RawNode runs this state machine in the groups of the replicator. A client's command or call may run only in
// the version of the route in which it was admitted. Its proposal must be `is_undoable`.
//
// Pure; not thread-safe. Times are milliseconds of a monotonic clock that is above 0.
#ifndef LAMPPOST_SERVICES_KV_CORE_FAILOVER_FAILOVER_H_
#define LAMPPOST_SERVICES_KV_CORE_FAILOVER_FAILOVER_H_

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <variant>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "services/kv/core/failover/epoch_record.h"
#include "services/kv/core/failover/failover_report.h"
#include "services/kv/core/failover/failure_detector.h"
#include "services/kv/core/failover/heartbeat.h"
#include "services/kv/core/failover/in_sync_set.h"
#include "services/kv/core/failover/options.h"
#include "services/kv/core/failover/route.h"
#include "services/kv/core/failover/witness.h"
#include "services/kv/core/replication/controls.h"

namespace lamppost::kv {

// The inputs that a host gives to the fail-over.
class FailoverInputs {
 public:
  virtual ~FailoverInputs() = default;

  virtual void Receive(Heartbeat heartbeat) = 0;
  // REQUIRES: the node has a witness.
  virtual void Receive(WitnessAnswer answer) = 0;
  // All clients of this route version have their replies; see Route::Kind::kDrain.
  virtual void Drained(uint64_t route_version) = 0;
  // Asks this node, the primary, to hand over. Its status shows the result. Succeeds without an effect if the
  // node names itself. FAILED_PRECONDITION: NOT_PRIMARY, MEMBER_NOT_IN_SYNC.
  virtual absl::Status HandOver(const std::string& node_id) = 0;
  // Accepts a pending loss, and lets this node serve alone. Writes that only the peer has or had are missing
  // then. With a witness, this holds whatever the record says, also after restarts, until a peer is in sync.
  // FAILED_PRECONDITION (MEMBER_IS_LIVE): the peer answers, and this is not the node to force after a loss.
  // Errors of CheckReady, also while the node still receives writes that the peer has. If the peer does not
  // answer, a node that was copying from it goes on with the part that it has.
  virtual absl::Status Force() = 0;
  // Begins an orderly shutdown: a primary hands over, and a replica leaves the in-sync set.
  virtual void Stop() = 0;
};

class Failover final : public FailoverInputs {
 public:
  // Reads the stored epoch. Call it before the replicator's first group. DATA_LOSS: the record is damaged.
  // The replicator must outlive the result. witness_url: empty without a witness.
  static absl::StatusOr<std::unique_ptr<Failover>> Open(const FailoverOptions& options,
                                                        const ReplicatorView* replicator,
                                                        PairControl* control, const StoreReader& store,
                                                        std::string witness_url = "");

  // Inputs, within a group. They take effect with its Step.
  void Receive(Heartbeat heartbeat) override;
  void Receive(WitnessAnswer answer) override { witness_->Receive(std::move(answer)); }
  void Drained(uint64_t route_version) override;
  absl::Status HandOver(const std::string& node_id) override;
  absl::Status Force() override;
  void Stop() override { state_.is_stopping = true; }
  // Some node has opened a link to this one.
  void NoteNewLink(uint64_t now_ms) { new_link_ms_ = now_ms; }
  // The node has merged a rescue in this group. Its replica has to get in sync again.
  void NoteRescue() {
    if (Primary* const primary = std::get_if<Primary>(&role_)) primary->in_sync_set.NoteRescue();
  }

  // Call it once in each group except the first, after the inputs. service_level: from StateJudge.
  void Step(uint64_t now_ms, ServiceLevel service_level);
  // Adds the stored state and the lines for the log.
  void WriteTo(Output* output);
  // Call these two once that state is on stable storage.
  std::optional<OutgoingHeartbeat> TakeHeartbeat();
  std::optional<WitnessCall> TakeWitnessCall() { return witness_ ? witness_->TakeCall() : std::nullopt; }
  // Returns the heartbeat that is due while a group takes long but makes progress. Call it at any time
  // except during Step. It decides nothing, but may extend the lease.
  struct Liveness {
    std::optional<OutgoingHeartbeat> heartbeat;
    std::optional<uint64_t> lease_ends_ms;  // Publish it at once.
  };
  Liveness KeepAlive(uint64_t now_ms);
  // Returns why the next Step cannot wait for the end of a long command, or null. Call it after KeepAlive.
  const char* WhyStepIsDue(uint64_t now_ms) const;
  // How long the next group may wait for inputs.
  uint64_t NextTimeoutMs() const;

  const FailoverOptions& options() const { return options_; }
  // A number above the counters of all writes of this node. That includes a merge, because the session of a
  // read covers it. Never falls within a route version.
  uint64_t position() const { return primary() == nullptr ? 0 : primary()->in_sync_set.position(); }
  Clearance clearance() const;
  // Whether this node has every write that the pair has taken so far: it is the only member, or a primary
  // with an in-sync replica.
  bool HasAllWrites(uint64_t now_ms) const;
  // Whether a write whose request id this node does not know can have had no lasting effect at the peer.
  bool KnowsAllRequests(uint64_t now_ms) const;
  // The counter up to which this node's present writes survive a fail-over. UINT64_MAX unless it is the
  // primary, because it then shows nothing to clients.
  uint64_t confirmed_counter() const {
    if (primary() == nullptr) return UINT64_MAX;
    return MayServe() ? primary()->in_sync_set.confirmed_counter() : 0;
  }
  const Route& route() const { return route_; }
  const FailoverStatus& status() const { return report_.status(); }
  const ElectionState& state() const { return state_; }
  // After Stop: whether the peer no longer needs this node. That may never happen, so limit the wait.
  bool HasStopped() const { return has_stopped_; }

 private:
  using Aim = Witness::Aim;
  using Severity = FailoverReport::Severity;

  // A hand-over in progress.
  struct Resignation {
    std::string successor;  // Empty: the peer, if it is still there.
    std::string why;
    uint64_t since_ms = 0;
    bool is_drained = false;
    std::optional<VersionVector> writes = {};  // Set once no command can run any more.
  };
  // The roles, in the order of Role. Their times are running times.
  struct Waiting {};
  struct Candidate {
    std::optional<VersionVector> writes_of_voter;  // When it voted.
  };
  struct Voter {};
  struct Primary {
    Primary(const FailoverOptions* options, const ReplicatorView* replicator, const FailureDetector* detector)
        : in_sync_set(options, replicator, detector) {}

    InSyncSet in_sync_set;
    std::optional<Resignation> resignation;
    std::optional<LagMeter> own_lag;  // While the peer is a primary, too.
  };
  struct Replica {
    uint64_t since_ms;
  };

  Failover(const FailoverOptions& options, const ReplicatorView* replicator, PairControl* control,
           EpochRecord record);

  void OpenWitness(std::string url);
  void NoticePause(uint64_t now_ms);
  bool HasFreshEcho(const Contact& contact) const;
  void UpdateInSync();
  void ConfigureReplicator();
  void UpdateLoss();
  void NoteAddresses();
  void LeaveNewStore();
  Loss FindOwnLoss() const;
  void Decide();
  void SettleUnconfirmed(const Contact& peer);
  bool MustUndo(const Contact& peer) const;
  void RaiseFence(uint64_t fence, uint64_t claims);

  // Each of these may change the role, which destroys its argument.
  void StepAs(Waiting* waiting);
  void StepAs(Candidate* candidate);
  void StepAs(Voter* voter);
  void StepAs(Primary* primary);
  void StepAs(Replica* replica);

  bool MayStand() const { return state_.MayStand() && pending_loss_ == Loss::kNone; }
  bool HasBetterRankThan(const Contact& peer) const;
  void Follow(const Contact& peer, bool is_new);
  bool MayBeReplaced(const Primary& primary);
  void ConfirmWrites();
  void ConsiderResigning(const Contact& peer, Primary* primary);
  void ConsiderOtherPrimary(const Contact& other, Primary* primary);
  void Resign(std::string successor, std::string why, Primary* primary);
  void ContinueResignation(Primary* primary);

  void PursueClaim();
  void CompareWitnesses();
  Aim ChooseAim() const;
  void AskWitness(Aim aim);
  Authority authority() const;
  ExpiryDuty expiry_duty() const;
  bool DoesTimerGrantClaim() const;
  bool HasServedAloneLast() const;
  // An incompatible peer may be serving. Only a witness could tell.
  bool AwaitsIncompatiblePeer() const { return !witness_ && detector_.HearsIncompatiblePeer(); }
  bool AwaitsFirstSync() const { return options_.awaits_first_sync && state_.is_store_new; }
  bool HasWholeTransactions() const;
  void AcceptOrphanedParts();
  void ServeAlone();

  // Every change of the role goes through Become.
  template <typename NewRole, typename... Arguments>
  void Become(Origin leader, Arguments... arguments);
  void BecomeWaiting(std::string why);
  void BecomePrimary(const std::string& why, Severity severity = Severity::kNote);
  void BeginEpoch(uint64_t number, const std::string& why, Severity severity = Severity::kNote);
  uint64_t NextNumber() const;

  const Primary* primary() const { return std::get_if<Primary>(&role_); }
  bool HasInSyncPeer() const;
  // Whether this node is the primary, and has a claim or an in-sync replica.
  bool MayServe() const { return primary() != nullptr && (has_claim_ || HasInSyncPeer()); }
  bool AwaitsRelease() const { return witness_ && witness_->AwaitsRelease(); }
  bool MustRefuse() const;
  void NoteMissedWrites();
  Freshness freshness() const;
  void UpdateRoute();
  void UpdateReport();
  void AddEcho(Heartbeat* heartbeat);

  const FailoverOptions options_;
  const ReplicatorView* const replicator_;
  PairControl* const control_;
  FailureDetector detector_;
  FailoverReport report_;
  std::optional<Witness> witness_;

  std::variant<Waiting, Candidate, Voter, Primary, Replica> role_;
  ElectionState state_;
  EpochRecord record_;                        // The copies of state_ in it are current only in WriteTo.
  std::optional<EpochRecord> stored_record_;  // By this process.
  Route route_;
  std::string election_reason_ = "no member had a primary";

  Aim aim_ = Aim::kWatch;
  bool has_claim_ = false;    // Only with Aim::kClaim, and then the node is the primary. It is never stored.
  bool is_admitted_ = false;  // The latest epoch that this process has seen includes it.
  bool has_stopped_ = false;
  bool abandons_copy_ = false;    // From Force until the next Step.
  bool has_begun_blank_ = false;  // As in FailoverReport::Situation.
  Loss pending_loss_;             // That of this store or of its peer; see UpdateLoss.

  uint64_t stepped_ms_ = 0;  // The latest Step.
  uint64_t alive_ms_ = 0;    // The same, or the latest KeepAlive without a long pause before it.
  // The end of a long pause, until the node knows that it is still in sync.
  std::optional<uint64_t> woke_ms_;
  std::optional<uint64_t> new_link_ms_;
  std::optional<uint64_t> undo_began_ms_;
  // These three are running times.
  uint64_t leaderless_since_ms_ = 0;
  std::optional<uint64_t> lease_given_ms_;
  uint64_t served_ms_ = 0;  // When the node's clients last had a primary that may serve.

  // The latest heartbeat. Its state and time are also set if there was no peer to send it to.
  std::optional<OutgoingHeartbeat> sent_;
  ElectionState sent_state_;
  uint64_t sent_ms_ = 0;
  uint64_t kept_alive_ms_ = 0;
  uint64_t sequence_ = 0;
  bool is_heartbeat_due_ = true;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_FAILOVER_FAILOVER_H_
