// A node's client of the witness: it watches the record, claims the right to serve alone, and releases that
// right. docs/internals/protocol.md explains the rules.
//
// The record names the *stores* that have every acknowledged write. Each write of the record is conditional
// on the version that the node has just read. This is the configuration manager of W. Lin et al., "PacificA:
// Replication in Log-Based Distributed Storage Systems", 2008, reduced to one key.
//
// | a node that     | reads a record that    | and writes                                              |
// | watches         | is anything            | nothing                                                 |
// | wants a claim   | names its store        | "only me", even if the record says so; success wins     |
// | wants a claim   | is anything else       | nothing                                                 |
// | has a claim     | names no store         | "only me", because the witness has a new disk           |
// | is forced       | is not "only me"       | "only me"                                               |
// | releases        | is not "both"          | "both", once its replica has echoed a later heartbeat   |
//
// A record begins with the protocol version of its writer. A record of an unknown version counts as a failed
// call. It also ends a claim, and only a forced node overwrites it.
//
// A claim ends if the record names only other stores: an operator has replaced the node or forced its peer.
// The primary also writes "both" again every few seconds, to notice a witness that can only read.
//
// In the last three rows, an absent record is first created empty. A late "if absent" can succeed at a new
// disk of the witness, so it must not name a store.
//
// Empty stores draw a new cluster id, and so do not find the record of the stores that they replace. A node
// that releases or has a claim therefore also *registers* the addresses of the pair, in a key of their own.
// That key never changes, so a late call does no harm. It precedes "both", so a protected pair is registered.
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

// Reads or writes the pair's record. A new call makes the answer to the previous one obsolete. Calls and
// answers may be lost or delayed without limit.
struct WitnessCall {
  uint64_t id = 0;
  uint64_t cluster_id = 0;                   // The witness has one record for each.
  std::optional<std::string> record = {};    // The text to write. Unset: the call reads.
  std::optional<Timestamp> if_version = {};  // For a write. Unset: only if the record is absent.
  // Those of the two nodes, in any order, or none. A read also asks whether they are registered.
  std::vector<std::string> addresses = {};
  bool registers = false;  // The call registers the addresses instead. ABORTED: they already are.
};

struct WitnessAnswer {
  uint64_t id = 0;
  // ABORTED: the condition of a write has failed. The message of any other error continues the words "the
  // witness URL", such as "does not answer". It should stay the same while the cause lasts.
  absl::Status status = {};
  // The rest only for a read.
  uint64_t incarnation = 0;               // Of the witness; not 0.
  std::optional<Timestamp> version = {};  // Unset: the record is absent.
  std::string record = {};
  std::optional<bool> is_registered = {};  // Unset: the call had no addresses.
};

class Witness {
 public:
  enum class Aim {
    kWatch,
    kClaim,    // The node wants to serve alone, or does so.
    kRelease,  // The node is the primary, and its peer is in sync.
  };

  // own: the URL and the name of this node's store. All pointers must outlive this object.
  Witness(const FailoverOptions* options, const ReplicatorView* replicator, const FailureDetector* detector,
          WitnessState own, bool is_forced);

  // Takes effect with the next Step, unless the call is obsolete by then.
  void Receive(WitnessAnswer answer);
  // A new aim first gives up the previous one. Returns a warning for the log, or nothing.
  std::string Step(Aim aim);
  // Ends the claim or the attempt, and ignores an outstanding answer.
  void GiveUp();
  // Call it after the commit, because the name of the store must be durable first.
  std::optional<WitnessCall> TakeCall() { return std::exchange(call_, std::nullopt); }
  // While it is on, a claim needs no witness.
  void set_forced(bool is_forced) { is_forced_ = is_forced; }
  // For the following calls; see WitnessCall.
  void set_addresses(std::vector<std::string> addresses) { addresses_ = std::move(addresses); }

  bool has_claim() const { return has_claim_; }
  const WitnessState& state() const { return own_; }
  bool has_failed() const { return !error_.empty(); }  // Its latest call.
  // Returns the node ids in the record, unless the latest successful read began before this node heard the
  // present process of its peer. An earlier process may have claimed after such a read.
  std::optional<std::vector<std::string>> NamedSinceStartOfPeer() const;
  // Whether the latest successful read has found the addresses registered.
  bool is_registered() const { return is_registered_.value_or(false); }
  // Whether any read has found them registered while this pair had no record.
  bool has_found_earlier_pair() const { return has_found_earlier_pair_; }
  // Whether both nodes reach the same witness, whose record does not name both yet.
  bool AwaitsRelease() const;
  // Whether the record is known, and has this node's store under this name.
  bool NamesOwnStore(uint64_t store) const;
  // Whether the record is known, and names any store.
  bool NamesAnyStore() const { return !stores_.empty(); }
  // Whether the record names kRestoredPair.
  bool IsPairReplaced() const;
  // For people: why a node without a claim gets none.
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
  const std::string store_;  // As the record names it.
  bool is_forced_;
  std::vector<std::string> addresses_;
  Aim aim_ = Aim::kWatch;
  bool has_claim_ = false;  // Only with Aim::kClaim. It is never stored.

  ClaimResult claim_result_ = ClaimResult::kNone;  // Only for the status.

  Phase phase_ = Phase::kIdle;
  uint64_t due_ms_ = 0;  // The end of the phase.
  uint64_t call_id_ = 0;
  std::optional<WitnessCall> call_;      // Not taken yet.
  std::optional<WitnessAnswer> answer_;  // To call_id_.
  std::vector<std::string> writing_;     // In kWriting: the new record.
  uint64_t call_boot_id_ = 0;            // Of the peer's latest process when the call began.

  // The latest news of the witness.
  std::string error_;                // Empty after an answer, and before the first result.
  std::vector<std::string> stores_;  // In the record.
  // These four describe the latest successful read.
  std::optional<Timestamp> version_;
  std::vector<std::string> read_node_ids_;
  uint64_t read_boot_id_ = 0;  // Its call_boot_id_.
  std::optional<bool> is_registered_;
  bool has_found_earlier_pair_ = false;
  // When the latest write began, and whether it has failed or was slow.
  uint64_t write_ms_ = 0;
  bool is_write_failing_ = false;
  uint64_t read_ms_ = 0;  // When its answer arrived, in the time of the heartbeats.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_FAILOVER_WITNESS_H_
