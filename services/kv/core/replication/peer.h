// Another member as this node knows it: its identity, its latest answer, and the link to it.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_PEER_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_PEER_H_

#include <algorithm>
#include <cstdint>
#include <optional>
#include <string>
#include <utility>

#include "services/clock/clock.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/replication/outgoing_link.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {

// Estimates how far a peer's wall clock differs from this node's.
class ClockOffset {
 public:
  enum class Change { kNone, kBecameLarge, kBecameSmall };

  // Updates the estimate from an answer. `peer_unix_ms`: the peer's wall clock in the answer. `own_unix_ms`:
  // this node's wall clock when the answer arrived.
  Change Measure(uint64_t peer_unix_ms, uint64_t own_unix_ms, uint64_t round_trip_ms);

  // The smallest offset that fits the latest measurement. Positive: the peer's wall clock is ahead; negative:
  // it is behind.
  int64_t ms() const { return ms_; }

 private:
  int64_t ms_ = 0;
  bool is_large_ = false;  // Reset only when even the worst case of a measurement is small.
};

// Whether a primary's replies wait for a peer's confirmation. They wait unless the state is kOut, and a peer
// for which they wait is called a *follower*. in_sync_set.h has the transitions.
enum class FollowerState { kOut, kJoining, kInSync };

// A peer process that is running but cannot work with this node, because one of the two cannot read the
// other's messages.
struct Incompatibility {
  uint64_t boot_id = 0;
  std::string why;        // For operators.
  uint64_t heard_ms = 0;  // When the latest message of that process arrived.
  // Until this time, this node refuses even the readable messages of the process. 0: only the peer refuses
  // messages.
  uint64_t refused_until_ms = 0;
};

class Peer {
 public:
  // A seed: an address from --peers. Its first answer identifies it.
  explicit Peer(std::string address) : address_(std::move(address)), is_seed_(true) {}
  // A member from a membership record.
  Peer(std::string address, std::string node_id)
      : address_(std::move(address)), is_seed_(false), node_id_(std::move(node_id)) {}

  const std::string& address() const { return address_; }
  bool is_seed() const { return is_seed_; }
  // Empty until the peer is identified.
  const std::string& node_id() const { return node_id_; }
  // For the log: the node id, or the address until the peer is identified.
  const std::string& name() const { return node_id_.empty() ? address_ : node_id_; }
  // 0: unknown, or the peer has not decided on its incarnation yet.
  uint64_t incarnation() const { return incarnation_; }
  Origin origin() const { return {node_id_, incarnation_}; }
  void Identify(std::string node_id) { node_id_ = std::move(node_id); }
  void AdoptIncarnation(uint64_t incarnation) { incarnation_ = incarnation; }

  // A peer is retired if it was removed, or duplicates another peer. A retired peer has no link, and nothing
  // waits for it.
  bool is_retired() const { return is_retired_; }
  // Ends the link and forgets the peer's report. REQUIRES: !is_retired().
  void Retire(std::string why);
  // Makes the peer a member again. REQUIRES: is_retired().
  void Reinstate();

  // The peer's latest answer since this process started. The answer is kept when the link goes down.
  bool has_answered() const { return has_answered_; }
  const NodeReport& report() const { return report_; }
  uint64_t last_answer_ms() const { return last_answer_ms_; }
  Refusal last_refusal() const { return last_refusal_; }
  // Whether the peer has yet to verify that this process is the one that answers at this node's address.
  // Until then, the peer still accepts writes from an earlier process of this node, so the peer may come to
  // have more of these writes than it has reported.
  bool IsReportPreliminary() const { return last_refusal_ == Refusal::kNotAtAddress; }
  // Covers everything that the peer has, complete or partially synced.
  VersionVector Known() const;
  // REQUIRES: the link is up, and the answer comes from node_id().
  void RecordAnswer(const SyncAnswer& answer, uint64_t now_ms);
  // Forgets which process has answered, so that Membership::CheckSender rejects its messages.
  void ForgetProcess() { report_.boot_id = 0; }

  // Set by Membership::NoteIncompatible, and cleared by the next accepted answer.
  const std::optional<Incompatibility>& incompatibility() const { return incompatibility_; }
  void set_incompatibility(Incompatibility incompatibility) { incompatibility_ = std::move(incompatibility); }
  bool IsIncompatible(uint64_t boot_id) const {
    return incompatibility_ && incompatibility_->boot_id == boot_id;
  }

  // Records that the peer has confirmed a frame (piece) of a large message. These receipts show that the peer
  // is alive, while it cannot answer because the rest of the message has not arrived.
  void RecordReceipt(uint64_t frame, uint64_t now_ms);
  // The time of the latest answer or receipt.
  uint64_t last_heard_ms() const { return std::max(last_answer_ms_, last_receipt_ms_); }
  // The highest frame number that the peer has confirmed since the peer last applied a write of this node.
  // The number rises only with real progress, and not when the same frames are sent again.
  uint64_t furthest_frame() const { return furthest_frame_; }
  void ResetFurthestFrame() { furthest_frame_ = 0; }

  // Since when the peer has been absent; see Membership::ReviewAbsences.
  const std::optional<uint64_t>& absent_since_ms() const { return absent_since_ms_; }
  void set_absent_since_ms(std::optional<uint64_t> since_ms) { absent_since_ms_ = since_ms; }
  // Whether this node has stopped waiting for the absent peer, and so collects tombstones and expired values
  // without that peer.
  bool is_given_up() const { return is_given_up_; }
  void set_given_up(bool is_given_up) { is_given_up_ = is_given_up; }

  // For operators: set if the peer has a write for which this node has too little memory. Usually empty.
  const std::string& memory_problem() const { return memory_problem_; }
  void set_memory_problem(std::string problem) { memory_problem_ = std::move(problem); }

  // kOut unless this node is the primary.
  FollowerState follower_state() const { return follower_state_; }
  void set_follower_state(FollowerState state) { follower_state_ = state; }

  const ClockOffset& clock_offset() const { return clock_offset_; }
  ClockOffset* mutable_clock_offset() { return &clock_offset_; }

  // Whether this node has failed to read data for the peer since the link to the peer was last in the state
  // kLive.
  bool needs_unreadable_data() const { return needs_unreadable_data_; }
  void set_needs_unreadable_data(bool needs) { needs_unreadable_data_ = needs; }

  const OutgoingLink& link() const { return link_; }
  OutgoingLink* mutable_link() { return &link_; }
  // When this number changes, the driver ends the current connection to the peer and opens a new one.
  uint64_t reconnect_requests() const { return reconnect_requests_; }
  void RequestReconnect() { ++reconnect_requests_; }

 private:
  const std::string address_;
  const bool is_seed_;
  std::string node_id_;
  uint64_t incarnation_ = 0;
  bool is_retired_ = false;    // Implies that the link is down, and that has_answered_ is false.
  bool has_answered_ = false;  // Implies a node id. While it is false, report_ is empty.
  NodeReport report_;          // Its unix_ms is at most kUnixMsMax.
  uint64_t last_answer_ms_ = 0;
  uint64_t last_receipt_ms_ = 0;
  uint64_t furthest_frame_ = 0;
  std::optional<uint64_t> absent_since_ms_;
  bool is_given_up_ = false;  // Only while the peer is absent.
  std::string memory_problem_;
  std::optional<Incompatibility> incompatibility_;
  Refusal last_refusal_ = Refusal::kNone;
  FollowerState follower_state_ = FollowerState::kOut;
  ClockOffset clock_offset_;
  bool needs_unreadable_data_ = false;
  OutgoingLink link_;
  uint64_t reconnect_requests_ = 0;  // Never falls.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_PEER_H_
