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

  // Updates the estimate from an answer. peer_unix_ms: the time in it. own_unix_ms: the time of its arrival.
  Change Measure(uint64_t peer_unix_ms, uint64_t own_unix_ms, uint64_t round_trip_ms);

  // How far the peer's wall clock is at least ahead; negative if it is behind.
  int64_t ms() const { return ms_; }

 private:
  int64_t ms_ = 0;
  bool is_large_ = false;  // Ends only when even the worst case of a measurement is small.
};

// Whether the replies of a primary wait for a peer; in_sync_set.h has the transitions. A *follower* is a peer
// that is not kOut.
enum class FollowerState { kOut, kJoining, kInSync };

// A process of a peer that runs, but cannot work with this node: one cannot read the other's messages.
struct Incompatibility {
  uint64_t boot_id = 0;
  std::string why;        // For people.
  uint64_t heard_ms = 0;  // The latest sign of it.
  // Until then, this node also refuses the readable messages of the process. 0: only the peer refuses.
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

  // A retired peer was removed, or duplicates another peer. It has no link, and nothing waits for it.
  bool is_retired() const { return is_retired_; }
  // Ends the link and forgets the peer's report. REQUIRES: !is_retired().
  void Retire(std::string why);
  // Makes the peer a member again. REQUIRES: is_retired().
  void Reinstate();

  // The latest answer since this process started. It outlasts the link.
  bool has_answered() const { return has_answered_; }
  const NodeReport& report() const { return report_; }
  uint64_t last_answer_ms() const { return last_answer_ms_; }
  Refusal last_refusal() const { return last_refusal_; }
  // Whether the peer has yet to verify that this process is at the member's address. Until then, the peer
  // still accepts messages of an earlier process, so its report may be outdated at any moment.
  bool IsReportPreliminary() const { return last_refusal_ == Refusal::kNotAtAddress; }
  // Covers everything that the peer has, complete or partially synced.
  VersionVector Known() const;
  // REQUIRES: the link is up, and the answer comes from node_id().
  void RecordAnswer(const SyncAnswer& answer, uint64_t now_ms);
  // Forgets which process has answered, so that Membership::CheckSender rejects its messages.
  void ForgetProcess() { report_.boot_id = 0; }

  // Set from Membership::NoteIncompatible until the next answer that counts.
  const std::optional<Incompatibility>& incompatibility() const { return incompatibility_; }
  void set_incompatibility(Incompatibility incompatibility) { incompatibility_ = std::move(incompatibility); }
  bool IsIncompatible(uint64_t boot_id) const {
    return incompatibility_ && incompatibility_->boot_id == boot_id;
  }

  // The peer cannot answer while a large message is on its way, but it confirms the frames.
  void RecordReceipt(uint64_t frame, uint64_t now_ms);
  // The time of the latest answer or receipt.
  uint64_t last_heard_ms() const { return std::max(last_answer_ms_, last_receipt_ms_); }
  // The highest frame that the peer has confirmed since it last took a write of this node. A change shows
  // progress, which repetitions of a message do not.
  uint64_t furthest_frame() const { return furthest_frame_; }
  void ResetFurthestFrame() { furthest_frame_ = 0; }

  // Since when the peer has been absent; see Membership::ReviewAbsences.
  const std::optional<uint64_t>& absent_since_ms() const { return absent_since_ms_; }
  void set_absent_since_ms(std::optional<uint64_t> since_ms) { absent_since_ms_ = since_ms; }
  // Whether this node cleans up without waiting for the peer.
  bool is_given_up() const { return is_given_up_; }
  void set_given_up(bool is_given_up) { is_given_up_ = is_given_up; }

  // For people: that the peer has a write for which this node is too small. Usually empty.
  const std::string& memory_problem() const { return memory_problem_; }
  void set_memory_problem(std::string problem) { memory_problem_ = std::move(problem); }

  // kOut unless this node is the primary.
  FollowerState follower_state() const { return follower_state_; }
  void set_follower_state(FollowerState state) { follower_state_ = state; }

  const ClockOffset& clock_offset() const { return clock_offset_; }
  ClockOffset* mutable_clock_offset() { return &clock_offset_; }

  // Whether this node has failed to read data for the peer since their link was last live.
  bool needs_unreadable_data() const { return needs_unreadable_data_; }
  void set_needs_unreadable_data(bool needs) { needs_unreadable_data_ = needs; }

  const OutgoingLink& link() const { return link_; }
  OutgoingLink* mutable_link() { return &link_; }
  // When this number changes, the driver ends the present connection and opens a new one.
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
  bool is_given_up_ = false;  // Only while it is absent.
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
