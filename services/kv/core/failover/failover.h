// Makes the nodes that reach each other act as one Redis: elects their primary, fences and undoes the writes
// of a former one, and hands over. With a witness, a node serves without its peer only with a claim
// (witness.h). docs/guarantees.md has the promises, and docs/protocol.md the rules.
//
// The thread that drives the replica drives this state machine, too:
//
//   replica.Begin(…);
//   replica.Propose(…); failover.Receive(…); …   // Any number of inputs.
//   failover.Step(now_ms, service_level);
//   Output output = replica.TakeOutput();
//   failover.WriteTo(&output);
//   unconfirmed_keys.Add(…);                     // Reads can see the writes as soon as the commit begins.
//   pipeline.Commit(&output);
//   // Once the pipeline is not blocked, publish route(), release() and status(), and send TakeHeartbeats()
//   // and TakeWitnessCall().
//
// While the disk has stalled, the driver calls neither Step nor KeepAlive, and sends no heartbeats. For the
// protocol, the node then hangs.
//
// A Redis command may run only while the route version of its connection is that of the published route. Its
// proposal must be `is_undoable`.
//
// Pure; not thread-safe. Times are milliseconds of a monotonic clock that is above 0.
#ifndef LAMPPOST_SERVICES_KV_CORE_FAILOVER_FAILOVER_H_
#define LAMPPOST_SERVICES_KV_CORE_FAILOVER_FAILOVER_H_

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "services/kv/core/failover/contacts.h"
#include "services/kv/core/failover/epoch_record.h"
#include "services/kv/core/failover/heartbeat.h"
#include "services/kv/core/failover/in_sync_set.h"
#include "services/kv/core/failover/options.h"
#include "services/kv/core/failover/route.h"
#include "services/kv/core/failover/witness.h"
#include "services/kv/core/replication/replica.h"

namespace lamppost::kv {

class Failover {
 public:
  static constexpr uint64_t kOfferMs = 10'000;

  // Reads the stored epoch. Call it before the replica's first group. DATA_LOSS: the record is damaged. The
  // replica must outlive the result. witness_url: empty without a witness.
  static absl::StatusOr<std::unique_ptr<Failover>> Open(const FailoverOptions& options, Replica* replica,
                                                        const StoreReader& store,
                                                        std::string witness_url = "");

  // Inputs, within a group. They take effect with its Step.
  void Receive(Heartbeat heartbeat);
  // REQUIRES: the node has a witness.
  void Receive(WitnessAnswer answer) { witness_->Receive(std::move(answer)); }
  // The Redis port has closed all connections of this route version; see Route::Kind::kDrain.
  void Drained(uint64_t route_version);
  // Asks this node, the primary, to hand over. status() shows the result. Succeeds without an effect if the
  // node names itself. FAILED_PRECONDITION: NOT_PRIMARY, MEMBER_NOT_IN_SYNC.
  absl::Status HandOver(const std::string& node_id);
  // Lets this node serve alone whatever the witness says, also after restarts, until a peer is in sync.
  // Writes that only the peer has are missing then. FAILED_PRECONDITION: REDIS_MODE_MISMATCH (there is no
  // witness), MEMBER_IS_LIVE (the peer answers). Errors of CheckReady.
  absl::Status Force();
  // A damaged member offers its writes, but may need long to send them. For kOfferMs, no timeout lets this
  // node become the primary while it may lack acknowledged writes.
  void AwaitOfferedWrites(const std::string& node_id);
  // Some node has opened a link to this one.
  void NoteNewLink(uint64_t now_ms) { new_link_ms_ = now_ms; }
  // Begins an orderly shutdown: a primary hands over, and a replica leaves the in-sync set.
  void Stop() { state_.is_stopping = true; }

  // Call it once in each group except the first, after the inputs. service_level: from StateJudge.
  void Step(uint64_t now_ms, ServiceLevel service_level);
  // Adds the stored state and the lines for the log.
  void WriteTo(Output* output);
  // Call it after the commit.
  std::vector<OutgoingHeartbeat> TakeHeartbeats();
  std::optional<WitnessCall> TakeWitnessCall() { return witness_ ? witness_->TakeCall() : std::nullopt; }
  // Returns the heartbeats that are due while a group takes long but makes progress. Call it at any time
  // except during Step. It decides nothing, but may extend the lease.
  struct Liveness {
    std::vector<OutgoingHeartbeat> heartbeats;
    std::optional<uint64_t> lease_ends_ms;  // Publish it at once.
  };
  Liveness KeepAlive(uint64_t now_ms);
  // Returns why the next Step cannot wait for the end of a long command, or null. Call it after KeepAlive.
  const char* WhyStepIsDue(uint64_t now_ms) const;
  // How long the next group may wait for inputs.
  uint64_t NextTimeoutMs() const;

  const FailoverOptions& options() const { return options_; }
  // The place in this node's writes after all that Redis clients can see. Never falls within a route version.
  uint64_t position() const { return replicas_ ? replicas_->position() : 0; }
  Release release() const;
  const Route& route() const { return route_; }
  const FailoverStatus& status() const { return status_; }
  const ElectionState& state() const { return state_; }
  // After Stop: whether the peers no longer need this node. That may never happen, so limit the wait.
  bool HasStopped() const { return has_stopped_; }

 private:
  enum class Severity { kNote, kWarning };
  // Why a candidate need not wait for further members.
  enum class Mandate { kAllMembers, kInSync, kWaitIsOver };
  // A primary's way out.
  struct Resignation {
    std::string successor;  // Empty: any node.
    std::string why;
    uint64_t since_ms = 0;
    bool is_drained = false;
    std::optional<VersionVector> writes = {};  // Set once no command can run any more.
  };

  Failover(const FailoverOptions& options, Replica* replica);

  void OpenWitness(std::string url, const EpochRecord& record);
  void NoticePause(uint64_t now_ms);
  bool HasFreshEcho(const Contact& contact) const;
  void UpdateInSync();
  void ConfigureReplica();
  void HoldCatchUpsBeforeUndo(bool has_new_contact);
  void Decide();
  const Peer* MemberWithoutMode() const;
  const Contact* Deposer() const;
  bool SettleUnconfirmed();
  void Undo(uint64_t kept_counter);
  void SettleWithPeer(const Contact& peer);
  void RaiseFence(uint64_t fence, uint64_t claims);
  void ConfirmAllUnlessWitness();

  void StepPrimary();
  void ConfirmWrites();
  bool MayBeReplaced();
  void ConsiderOtherPrimary(const Contact& other);
  void Resign(std::string successor, std::string why);
  void ContinueResignation();

  bool FollowPrimary();
  void Follow(const Contact& through);
  void Elect();
  void AnnounceWait();
  bool TakesPart(const Contact& contact) const;
  bool HasBestRank() const;
  std::optional<Mandate> WhyMayServe() const;
  bool AwaitsOfferedWrites() const { return contacts_.running_ms() < offer_end_ms_; }
  void StepCandidate();
  uint64_t BecomePrimary();

  void ConsultWitness();
  Witness::Aim ChooseAim() const;
  bool HasWholeTransactions() const;
  void ServeAlone();
  bool HasInSyncPeer() const;
  // Whether this node is the primary, and its witness does not keep it from replying.
  bool MayServe() const;
  void UpdateWitnessStatus();
  std::string WhyRefuses() const;
  void AddEcho(PeerIndex peer, Heartbeat* heartbeat);

  // Every change of the role ends here.
  void Become(Role role, Origin leader);
  void Wait(std::string why);
  void BeginEpoch(uint64_t number, const std::string& why, Severity severity = Severity::kNote);
  uint64_t NextNumber() const;
  void Report(std::string line, Severity severity = Severity::kNote);
  void UpdateRoute();
  void UpdateStatus();

  const FailoverOptions options_;
  Replica* const replica_;
  Contacts contacts_;
  std::optional<Witness> witness_;
  ElectionState state_;
  uint64_t now_ms_ = 0;
  bool is_admitted_ = false;  // The latest word of a primary to this process is that it is in sync.
  // The end of a long pause, until the node knows that it is still in sync.
  std::optional<uint64_t> woke_ms_;
  std::optional<uint64_t> new_link_ms_;
  bool has_stopped_ = false;
  std::string election_reason_ = "no member had a primary";

  // These times are running times.
  uint64_t leaderless_since_ms_ = 0;
  uint64_t offer_end_ms_ = 0;
  uint64_t holding_since_ms_ = 0;  // See HoldCatchUpsBeforeUndo.
  std::optional<uint64_t> deposed_since_ms_;

  // Only with a witness. The first two are stored; see EpochRecord.
  Origin writer_;
  uint64_t primary_timeout_ms_ = 0;
  uint64_t lease_given_ms_ = 0;  // Running time, as are the next three. The start counts as a lease.
  uint64_t following_since_ms_ = 0;
  uint64_t served_ms_ = 0;  // When the node's clients last had a primary that may serve.
  uint64_t problem_since_ms_ = 0;
  std::string logged_problem_;

  // Only for a primary.
  std::optional<InSyncSet> replicas_;
  std::optional<Resignation> resignation_;
  std::map<std::string, LagMeter> other_primaries_;  // How far this node is behind each of them.
  // Only for a candidate.
  std::map<std::string, VersionVector> votes_;  // The writes of each voter when it voted.
  VersionVector collected_;                     // DataState::received, unchanged since collected_ms_.
  uint64_t collected_frame_ = 0;                // The same for Replica::furthest_frame.
  uint64_t collected_ms_ = 0;
  std::string next_hop_;  // Only for kReplica and kRelayed.

  Route route_;
  FailoverStatus status_;
  std::vector<std::string> notes_;
  std::vector<std::string> warnings_;
  Epoch stored_epoch_;
  bool must_store_ = false;  // Another part of the EpochRecord has changed.
  ElectionState sent_state_;
  std::vector<OutgoingHeartbeat> sent_;  // The latest heartbeats, which have that state.
  uint64_t sent_ms_ = 0;
  uint64_t kept_alive_ms_ = 0;
  uint64_t sequence_ = 0;
  bool is_heartbeat_due_ = true;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_FAILOVER_FAILOVER_H_
