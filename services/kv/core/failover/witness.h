// A node's client of the witness, which is the tiebreaker of a pair. The client watches the pair's *record*
// on the witness, *claims* the right to serve without the peer, and *releases* that right when the peer is in
// sync again. docs/internals/protocol.md explains the rules.
//
// The record is a single key that lists the *stores* (data directories) that have every acknowledged write.
// Each write of the record is a compare-and-swap on the version that the node has just read. This is the
// configuration manager of W. Lin et al., "PacificA: Replication in Log-Based Distributed Storage Systems",
// 2008, reduced to one key. Below, "only me" is a record with only this node's store, and "both" is a record
// with the stores of both nodes.
//
// | a node that     | reads a record that    | and writes                                                  |
// | watches         | is anything            | nothing                                                     |
// | wants a claim   | names its store        | "only me", even if unchanged; success grants the claim      |
// | wants a claim   | is anything else       | nothing                                                     |
// | has a claim     | names no store         | "only me", because the witness has a new disk               |
// | is forced       | is not "only me"       | "only me"                                                   |
// | releases        | is not "both"          | "both", after an echo from its replica (ReleaseAfterEcho)   |
//
// A record begins with the protocol version of its writer. Reading a record of an unknown version is treated
// as a failed call. Such a record also ends a claim, and only a forced node overwrites it.
//
// A claim also ends if the record names only other stores, which means that an operator has replaced this
// node or forced a failover to its peer. The primary rewrites "both" every few seconds, in order to notice a
// witness that can read but no longer write.
//
// In the last three rows of the table, an absent record is first created without any store. A delayed
// create-if-absent call can succeed after the witness has got a new disk. If that call named a store, the
// witness could later grant a claim to a store that is out of date by then.
//
// The witness keeps one record for each cluster id. Two empty stores choose a new cluster id, so they do not
// find the record of the stores that they replace. To let them detect that loss, a node that releases or
// holds a claim also *registers* the pair's addresses in a separate key. That key never changes, so a delayed
// call does no harm. The node registers before it writes "both", so a pair that is ready for automatic
// failover is always registered.
//
// Pure; not thread-safe. Times are running times (failure_detector.h).
#ifndef LAMPPOST_SERVICES_KV_CORE_FAILOVER_WITNESS_H_
#define LAMPPOST_SERVICES_KV_CORE_FAILOVER_WITNESS_H_

#include <cstdint>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/strings/string_view.h"
#include "services/clock/clock.h"
#include "services/kv/core/failover/failure_detector.h"
#include "services/kv/core/failover/heartbeat.h"
#include "services/kv/core/failover/options.h"
#include "services/kv/core/failover/route.h"
#include "services/kv/core/replication/replicator_view.h"
#include "services/kv/core/value/protocol_version.h"

namespace lamppost::kv {

// Returns the text of a record that names these stores.
std::string EncodeWitnessRecord(const ProtocolVersion& own, std::vector<std::string> stores);
// Returns the stores that a record names, or nothing if its version is unknown.
std::optional<std::vector<std::string>> DecodeWitnessRecord(const ProtocolVersion& own,
                                                            absl::string_view record);

// A request to read or write the pair's record. After a new call, the answer to the previous call is ignored.
// Calls and answers may be lost or delayed without limit.
struct WitnessCall {
  uint64_t id = 0;
  uint64_t cluster_id = 0;                 // Selects the record; the witness has one for each cluster id.
  std::optional<std::string> record = {};  // The text to write. Unset: the call reads.
  // The condition of a write: the record has this version. Unset: the record is absent.
  std::optional<Timestamp> if_version = {};
  // The addresses of the two nodes, in any order, or empty. A read also asks whether they are registered.
  std::vector<std::string> addresses = {};
  // The call registers the addresses instead of accessing the record. It fails with ABORTED if they are
  // already registered.
  bool registers = false;
};

struct WitnessAnswer {
  uint64_t id = 0;
  // ABORTED: the condition of a write did not hold. The message of any other error must continue a sentence
  // that begins with "the witness URL", as "does not answer" does. The message should not change while the
  // cause of the error lasts.
  absl::Status status = {};
  // The remaining fields are set only for a read.
  uint64_t incarnation = 0;               // The witness's incarnation; never 0.
  std::optional<Timestamp> version = {};  // Unset: the record is absent.
  std::string record = {};
  std::optional<bool> is_registered = {};  // Unset: the call had no addresses.
};

// Whether a node may serve without its peer. A restart ends a claim.
enum class Claim : uint8_t { kNone, kWanted, kHeld };

// The client's state machine. It does no I/O: the host sends the calls from TakeCall, and passes their
// answers to Receive.
class Witness {
 public:
  // What the node wants from the witness; see the table at the top of this file.
  enum class Intent {
    kWatch,    // The node only reads the record.
    kClaim,    // The node wants to serve without its peer, or already does.
    kRelease,  // The node is the primary, and its peer is in sync.
  };

  // `own` has the witness's URL and the name of this node's store. All pointers must outlive this object.
  Witness(const FailoverOptions* options, const ReplicatorView* replicator, const FailureDetector* detector,
          WitnessState own, bool is_forced);

  // The answer takes effect in the next Step, unless a newer call has started by then.
  void Receive(WitnessAnswer answer);
  // Processes the latest answer, and starts the next call if one is due. If the argument differs from that of
  // the previous Step, first calls GiveUp. Returns a warning for the log, or an empty string.
  std::string Step(Intent intent);
  // Ends the claim, or the attempt to get or release it, and ignores the answer to any call in flight.
  void GiveUp();
  // Returns the call to send, if any. Call it after the group's commit, because the store's name must be
  // durable before the witness learns it.
  std::optional<WitnessCall> TakeCall() { return std::exchange(call_, std::nullopt); }
  // After a forced failover, the node has its claim without the witness's consent.
  void set_forced(bool is_forced) { is_forced_ = is_forced; }
  // Sets WitnessCall::addresses for all later calls.
  void set_addresses(std::vector<std::string> addresses) { addresses_ = std::move(addresses); }

  Claim claim() const {
    return has_claim_ ? Claim::kHeld : intent_ == Intent::kClaim ? Claim::kWanted : Claim::kNone;
  }
  const WitnessState& state() const { return own_; }
  bool has_failed() const { return !error_.empty(); }  // Whether the latest call has failed.
  // Returns the node ids in the record. Returns nullopt if the latest successful read began before this node
  // first heard from the peer's current process, because an earlier process of the peer may have got a claim
  // after that read.
  std::optional<std::vector<std::string>> NamedSinceStartOfPeer() const;
  // Whether the latest successful read has found the addresses registered.
  bool is_registered() const { return is_registered_.value_or(false); }
  // Whether any read has found the addresses registered although this pair had no record. Another pair must
  // then have used these addresses before.
  bool has_found_earlier_pair() const { return has_found_earlier_pair_; }
  // Whether the record is about to name both nodes: both use the same witness, but the record does not name
  // both yet. Also true before the first result from the witness.
  bool AwaitsRelease() const;
  // Whether the record is known, and lists this node's store under the name `store`.
  bool NamesOwnStore(uint64_t store) const;
  // Whether the record is known, and names any store.
  bool NamesAnyStore() const { return !stores_.empty(); }
  // Whether the record names only kRestoredPair, which means that a restore from a backup has replaced this
  // pair.
  bool IsPairReplaced() const;
  // Whether automatic failover is ready: both nodes use this witness, and its record names both.
  bool Protects(bool are_both_in_sync) const { return WhyUnprotected(are_both_in_sync).empty(); }
  // For operators: why the witness grants this node no claim. Empty if the record allows a claim.
  std::string WhyNoClaim() const;
  void FillStatus(bool are_both_in_sync, WitnessStatus* status) const;

 private:
  enum class Phase { kIdle, kReading, kAwaitingEcho, kWriting, kRegistering };

  const Contact* peer() const { return detector_.peer(); }
  bool IsCalling() const { return phase_ != Phase::kIdle && phase_ != Phase::kAwaitingEcho; }
  bool MustRegister() const { return version_ && is_registered_ == false; }
  void Call(Phase phase, WitnessCall call);
  void Write(std::vector<std::string> stores);
  void Pause();
  void Fail(absl::string_view error);
  void OnRead(const WitnessAnswer& answer);
  void OnUnknownRecord();
  void OnWritten();
  void NoteClaimResult();
  bool IsOtherStore(const std::string& store) const;
  std::string ReleaseAfterEcho();
  bool Names(const std::string& store) const;
  bool NamesBoth(const Contact& peer) const;
  bool SharesWitness(const Contact& peer) const;
  bool SharesFinalId(const Contact& peer) const;
  std::string WhyUnprotected(bool are_both_in_sync) const;

  const FailoverOptions& options_;
  const ReplicatorView& replicator_;
  const FailureDetector& detector_;
  WitnessState own_;
  const std::string store_;  // This node's store as the record names it: "node id/random name".
  bool is_forced_;
  std::vector<std::string> addresses_;
  Intent intent_ = Intent::kWatch;
  bool has_claim_ = false;  // Only while intent_ is kClaim.

  ClaimResult claim_result_ = ClaimResult::kNone;  // Only for the status.

  Phase phase_ = Phase::kIdle;
  uint64_t due_ms_ = 0;  // When the current phase ends or times out.
  uint64_t call_id_ = 0;
  std::optional<WitnessCall> call_;      // The call that TakeCall has not returned yet.
  std::optional<WitnessAnswer> answer_;  // The answer to the call call_id_, until Step processes it.
  std::vector<std::string> writing_;     // In kWriting: the new record.
  uint64_t call_boot_id_ = 0;  // The boot_id of the peer's latest known process when the call began.

  // The result of the latest call.
  std::string error_;                // Empty after an answer, and before the first result.
  std::vector<std::string> stores_;  // The stores that the record names.
  // The next four fields describe the latest successful read.
  std::optional<Timestamp> version_;
  std::vector<std::string> read_node_ids_;
  uint64_t read_boot_id_ = 0;  // call_boot_id_ of that read.
  std::optional<bool> is_registered_;
  bool has_found_earlier_pair_ = false;
  // When the latest write began, and whether it has failed or was slow.
  uint64_t write_ms_ = 0;
  bool is_write_failing_ = false;
  uint64_t read_ms_ = 0;  // When the latest read was answered, by the clock of Heartbeat::sent_ms.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_FAILOVER_WITNESS_H_
