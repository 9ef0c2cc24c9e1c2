#include "services/kv/core/failover/witness.h"

#include "absl/algorithm/container.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_split.h"

namespace lamppost::kv {
namespace {

// The time between two reads: kWatchMs while the record is as it should be, otherwise kRetryMs.
constexpr uint64_t kWatchMs = 1000;
constexpr uint64_t kRetryMs = 250;
constexpr uint64_t kRewriteMs = 10'000;

std::string StoreName(const std::string& node_id, uint64_t store) {
  return absl::StrCat(node_id, "/", absl::Hex(store, absl::kZeroPad16));
}

std::string StoreNameOf(const Contact& peer) {
  return StoreName(peer.node_id(), peer.state().witness.store);
}

std::string NodeIdOf(const std::string& store) {
  return store.substr(0, store.find('/'));
}

}  // namespace

std::string EncodeWitnessRecord(const ProtocolVersion& own, std::vector<std::string> stores) {
  absl::c_sort(stores);
  stores.insert(stores.begin(), ToWord(own));
  return absl::StrJoin(stores, " ");
}

std::optional<std::vector<std::string>> DecodeWitnessRecord(const ProtocolVersion& own,
                                                            absl::string_view record) {
  const std::vector<std::string> words = absl::StrSplit(record, ' ', absl::SkipEmpty());
  if (words.empty() || !own.WorksWith(ParseProtocolVersion(words.front()))) return std::nullopt;
  return std::vector(words.begin() + 1, words.end());
}

Witness::Witness(const FailoverOptions* options, const ReplicatorView* replicator,
                 const FailureDetector* detector, WitnessState own, bool is_forced)
    : options_(*options),
      replicator_(*replicator),
      detector_(*detector),
      own_(std::move(own)),
      store_(StoreName(replicator->options().node_id, own_.store)),
      is_forced_(is_forced) {}

void Witness::Receive(WitnessAnswer answer) {
  if (IsCalling() && answer.id == call_id_) answer_ = std::move(answer);
}

void Witness::GiveUp() {
  if (std::exchange(intent_, Intent::kWatch) == Intent::kWatch) return;
  has_claim_ = false;
  claim_result_ = ClaimResult::kNone;
  Call(Phase::kReading, {});
}

std::string Witness::Step(Intent intent) {
  if (intent != intent_) {
    GiveUp();
    intent_ = intent;
    Call(Phase::kReading, {});
    if (intent == Intent::kClaim) claim_result_ = ClaimResult::kPending;
  }
  has_claim_ |= intent_ == Intent::kClaim && is_forced_;
  if (const std::optional<WitnessAnswer> answer = std::exchange(answer_, std::nullopt)) {
    if (!answer->status.ok()) {
      absl::IsAborted(answer->status) ? Pause() : Fail(answer->status.message());
    } else if (phase_ == Phase::kRegistering) {
      Call(Phase::kReading, {});
    } else {
      phase_ == Phase::kReading ? OnRead(*answer) : OnWritten();
    }
    if (!IsCalling()) NoteClaimResult();
  }
  is_write_failing_ |=
      phase_ == Phase::kWriting && detector_.running_ms() >= write_ms_ + options_.witness_call_ms();
  if (detector_.running_ms() >= due_ms_) {
    if (IsCalling()) {
      Fail("does not respond");
      NoteClaimResult();
    }
    Call(Phase::kReading, {});
  }
  return phase_ == Phase::kAwaitingEcho ? ReleaseAfterEcho() : "";
}

// Updates the status at the end of an attempt to get a claim. An attempt is a read, possibly followed by a
// write.
void Witness::NoteClaimResult() {
  if (intent_ != Intent::kClaim) return;
  using enum ClaimResult;
  claim_result_ = has_claim_ ? kGranted : has_failed() ? kUnanswered : kRefused;
}

void Witness::Call(Phase phase, WitnessCall call) {
  phase_ = phase;
  due_ms_ = detector_.running_ms() +
            (phase == Phase::kReading ? options_.witness_call_ms() : options_.witness_write_ms());
  call.id = ++call_id_;
  call.cluster_id = replicator_.cluster_id().value;
  call.addresses = addresses_;
  call.registers = phase == Phase::kRegistering;
  call_ = std::move(call);
  call_boot_id_ = detector_.latest().boot_id;
  answer_.reset();
}

void Witness::Write(std::vector<std::string> stores) {
  write_ms_ = detector_.running_ms();
  writing_ = std::move(stores);
  if (!version_) writing_.clear();
  absl::c_sort(writing_);
  Call(Phase::kWriting,
       {.record = EncodeWitnessRecord(replicator_.options().protocol, writing_), .if_version = version_});
}

void Witness::Pause() {
  const bool is_right = has_claim_ || (intent_ != Intent::kClaim && Names(store_) && stores_.size() == 2);
  phase_ = Phase::kIdle;
  due_ms_ = detector_.running_ms() + (is_right ? kWatchMs : kRetryMs);
}

void Witness::Fail(absl::string_view error) {
  is_write_failing_ |= phase_ == Phase::kWriting || phase_ == Phase::kRegistering;
  error_ = std::string(error);
  own_.incarnation = 0;
  stores_.clear();
  Pause();
}

// See the table in the header.
void Witness::OnRead(const WitnessAnswer& answer) {
  version_ = answer.version;
  std::optional<std::vector<std::string>> stores =
      version_ ? DecodeWitnessRecord(replicator_.options().protocol, answer.record)
               : std::vector<std::string>();
  if (!stores) return OnUnknownRecord();
  error_.clear();
  own_.incarnation = answer.incarnation;
  stores_ = *std::move(stores);
  has_claim_ &= is_forced_ || stores_.empty() || Names(store_);
  read_node_ids_.clear();
  for (const std::string& store : stores_) read_node_ids_.push_back(NodeIdOf(store));
  read_boot_id_ = call_boot_id_;
  is_registered_ = answer.is_registered;
  has_found_earlier_pair_ |= is_registered() && !version_;
  read_ms_ = detector_.now_ms();
  Pause();
  if (has_claim_) {
    if (stores_.empty() || (is_forced_ && stores_ != std::vector{store_})) Write({store_});
    if (!IsCalling() && MustRegister()) Call(Phase::kRegistering, {});
  } else if (intent_ == Intent::kClaim) {
    if (Names(store_)) Write({store_});
  } else if (intent_ == Intent::kRelease && peer() != nullptr) {
    const bool is_due = is_write_failing_ || detector_.running_ms() >= write_ms_ + kRewriteMs;
    if (NamesBoth(*peer()) && !is_due && !MustRegister()) return;
    phase_ = Phase::kAwaitingEcho;
    due_ms_ = detector_.running_ms() + kWatchMs;
  }
}

// Handles a record that an incompatible release has written. Its writer may be serving without this node, so
// the claim ends unless this node is forced.
void Witness::OnUnknownRecord() {
  has_claim_ &= is_forced_;
  Fail("has a record from an incompatible release");
  if (has_claim_) Write({store_});
}

void Witness::OnWritten() {
  is_write_failing_ = detector_.running_ms() >= write_ms_ + options_.witness_call_ms();
  stores_ = std::move(writing_);
  if (stores_.empty()) return Call(Phase::kReading, {});
  has_claim_ = intent_ == Intent::kClaim;
  Pause();
}

// Writes "both" once the replica has echoed a heartbeat that was sent after the latest read. Returns a
// warning for the log, or an empty string.
//
// Suppose that the peer has got a claim that this node has not noticed. The echo proves that the peer has
// ended that claim. If the peer tries to get another one, its write has the same version condition as this
// write, so one of the two fails.
std::string Witness::ReleaseAfterEcho() {
  const Contact* const replica = peer();
  if (replica == nullptr || !SharesWitness(*replica) || !SharesFinalId(*replica)) return "";
  const ElectionState& other = replica->state();
  const bool follows = other.role == Role::kReplica && other.leader == replicator_.me() && other.is_in_sync;
  if (!follows || replica->latest.heard.sent_ms <= read_ms_) return "";
  if (MustRegister()) {
    Call(Phase::kRegistering, {});
    return "";
  }
  Write({store_, StoreNameOf(*replica)});
  if (stores_.empty() || Names(store_) || Names(StoreNameOf(*replica))) return "";
  return absl::StrCat("replacing the witness's record of the unknown stores ", absl::StrJoin(stores_, ","),
                      "; if they were lost without a copy, so are the latest acknowledged writes");
}

bool Witness::Names(const std::string& store) const {
  return absl::c_linear_search(stores_, store);
}

// Whether `store` has the node id of this node or of the reached peer, but is not that node's current store.
bool Witness::IsOtherStore(const std::string& store) const {
  const std::string node_id = NodeIdOf(store);
  if (node_id == replicator_.options().node_id) return store != store_;
  return peer() != nullptr && node_id == peer()->node_id() && store != StoreNameOf(*peer());
}

bool Witness::NamesBoth(const Contact& peer) const {
  return stores_.size() == 2 && Names(store_) && Names(StoreNameOf(peer));
}

// Whether both nodes use the same witness. Equal URLs are not enough, because a URL such as localhost can
// lead each node to a different witness.
bool Witness::SharesWitness(const Contact& peer) const {
  const WitnessState& other = peer.state().witness;
  return other.url == own_.url && other.incarnation == own_.incarnation && own_.incarnation != 0;
}

// Whether both nodes have the same final cluster id. The cluster id selects the record, so a node with a
// provisional id may later look for a different record.
bool Witness::SharesFinalId(const Contact& peer) const {
  const ClusterId& own = replicator_.cluster_id();
  return own.is_final && replicator_.peers()[peer.index].report().cluster_id == own;
}

std::optional<std::vector<std::string>> Witness::NamedSinceStartOfPeer() const {
  if (read_boot_id_ != detector_.latest().boot_id) return std::nullopt;
  return read_node_ids_;
}

bool Witness::AwaitsRelease() const {
  const Contact* const other = peer();
  if (other == nullptr || other->state().witness.url != own_.url) return false;
  const bool has_news = own_.incarnation != 0 || !error_.empty();
  return !has_news || (SharesWitness(*other) && !NamesBoth(*other));
}

bool Witness::NamesOwnStore(uint64_t store) const {
  return Names(StoreName(replicator_.options().node_id, store));
}

bool Witness::IsPairReplaced() const {
  return stores_.size() == 1 && NodeIdOf(stores_[0]) == kRestoredPair;
}

std::string Witness::WhyNoClaim() const {
  if (!error_.empty()) return absl::StrCat("the witness ", own_.url, " ", error_);
  if (own_.incarnation == 0) return absl::StrCat("the witness ", own_.url, " has not responded yet");
  if (Names(store_)) return "";
  if (stores_.empty()) return "the witness has no record of this pair";
  if (stores_.size() > 1 || IsOtherStore(stores_[0]))
    return "the witness's record refers to a different store than this node's current store";
  const std::string holder = NodeIdOf(stores_[0]);
  return absl::StrCat("the witness has allowed ", holder, " to run without a replica, and ", holder,
                      " may still be serving");
}

// Returns why automatic failover is not ready, or an empty string. Configuration errors are reported first,
// because waiting does not fix them.
std::string Witness::WhyUnprotected(bool are_both_in_sync) const {
  const Contact* const other = peer();
  if (replicator_.members().count() == 1)
    return "--witness needs exactly two members, but there is only one; use 'lamppost member add'";
  if (other != nullptr && other->state().witness.url != own_.url) {
    const std::string& url = other->state().witness.url;
    return absl::StrCat(other->node_id(), url.empty() ? " has no witness" : " has the witness ", url,
                        "; give both nodes the same --witness");
  }
  if (own_.incarnation == 0) return WhyNoClaim();
  if (other == nullptr) {
    return detector_.HearsIncompatiblePeer() ? "the other node runs an incompatible release"
                                             : "the other node does not respond";
  }
  if (other->state().witness.incarnation == 0)
    return absl::StrCat(other->node_id(), " cannot use the witness");
  if (!SharesWitness(*other))
    return absl::StrCat(other->node_id(), " reaches a different witness at ", own_.url, " than this node");
  if (!are_both_in_sync) return "the nodes are not in sync";
  if (is_write_failing_ && intent_ == Intent::kRelease)
    return absl::StrCat("the witness ", own_.url, " does not store writes in time; check its disk");
  return NamesBoth(*other) ? "" : "the witness's record does not name both nodes yet";
}

void Witness::FillStatus(bool are_both_in_sync, WitnessStatus* status) const {
  status->url = own_.url;
  status->answers = own_.incarnation != 0;
  status->named.clear();
  for (const std::string& store : stores_) {
    if (!IsOtherStore(store)) status->named.push_back(NodeIdOf(store));
  }
  status->is_forced = is_forced_;
  status->vouches = has_claim_ && !is_forced_;
  status->claim = is_forced_ ? ClaimResult::kNone : claim_result_;
  status->problem = WhyUnprotected(are_both_in_sync);
}

}  // namespace lamppost::kv
