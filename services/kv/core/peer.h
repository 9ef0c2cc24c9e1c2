// The state that a replica keeps for each peer: the sending half of replication.
#ifndef LAMPPOST_SERVICES_KV_CORE_PEER_H_
#define LAMPPOST_SERVICES_KV_CORE_PEER_H_

#include <cstdint>
#include <deque>
#include <optional>
#include <string>
#include <utility>

#include "services/clock/clock.h"
#include "services/kv/core/catch_up.h"
#include "services/kv/core/content_hash.h"
#include "services/kv/core/messages.h"
#include "services/kv/core/version.h"

namespace lamppost::kv {

enum class LinkState {
  kDown,        // No connection.
  kProbing,     // Greeted, but no answer yet.
  kLive,        // Gets new writes as they are committed.
  kCatchingUp,  // Gets missing writes from the store.
  kRefused,     // One of the two nodes rejects the other. The peer is greeted again periodically.
};

// A full Sync to a peer, in progress or interrupted by the end of the link.
struct OutgoingFullSync {
  struct Sent {
    uint64_t sequence;
    std::string end;  // Of its range.
    bool last;
  };

  std::optional<ReadAhead<FullSync>> walk;  // Unset: not in progress.
  VersionVector to;                         // This node's version vector at the first snapshot.
  uint64_t partial = 0;                     // The number of partially synced versions at that time.
  VersionVector gc_watermark;  // Covers the collected tombstones that the present snapshot lacks.
  // The receiver's process and incarnation. The full Sync cannot continue with any other.
  uint64_t boot_id = 0;
  uint64_t incarnation = 0;
  bool is_resumable = false;
  std::string reached;    // All keys below it have been sent and answered.
  std::deque<Sent> sent;  // Messages without an answer yet.
  bool moved = false;     // A message has been answered since the start or the latest resumption.

  void Answered(uint64_t sequence) {
    for (; !sent.empty() && sent.front().sequence <= sequence; sent.pop_front()) {
      reached = sent.front().end;
      moved = true;
      if (sent.front().last) is_resumable = false;
    }
  }
  // Interrupts the full Sync. If none of its messages was accepted, the receiver has lost its position, and
  // the next full Sync starts from the beginning.
  void Interrupt() {
    walk.reset();
    sent.clear();
  }
};

// A difference in contents between this node and a peer that have the same version vector.
struct Divergence {
  uint64_t since_ms = 0;  // 0: no difference.
  uint64_t due_ms = 0;    // When to compare the buckets again.
  uint64_t pause_ms = 0;  // The pause between two repairs; doubles each time.
  uint64_t buckets = 0;   // The buckets in repair; bit i selects bucket i.
  bool is_sound = false;  // This node's versions in these buckets are verified and may be sent.
  std::optional<ReadAhead<FullSync>> walk;  // Reads the buckets: first to verify them, then to send them.
  VersionVector from;                       // This node's version vector at the snapshot of `walk`.
  ContentHash hash;                         // This node's content hash at that snapshot.

  bool IsBeingRepaired() const { return buckets != 0; }
  void Interrupt() {
    walk.reset();
    is_sound = false;
    buckets = 0;
  }
};

// What is known about a peer (the latest report, kept when the link ends) and what it has been sent.
struct Peer : NodeReport {
  explicit Peer(std::string its_address) : address(std::move(its_address)) {}

  const std::string address;
  bool seed = true;              // From --peers; otherwise from a membership record.
  uint64_t link_generation = 0;  // After a change, the present link ends and a new one opens.
  bool retired = false;  // Removed, or a duplicate of another peer: it has no link, and nothing waits for it.

  std::string node_id;  // Empty until the peer has identified itself.
  uint64_t incarnation = 0;
  bool answered = false;  // Since this process started.
  // The peer has not verified yet that this process is at the member's address. Until then, the peer still
  // accepts messages of an earlier process, so its answers are preliminary.
  bool is_preliminary = false;
  uint64_t last_answer_ms = 0;
  Refusal last_refusal = Refusal::kNone;  // In the latest answer.
  // How far the peer's wall clock is at least ahead of this node's; negative if it is behind.
  int64_t clock_offset_ms = 0;
  bool has_wrong_clock = false;  // The offset is large, and the log says so.

  // Counted since this process started.
  uint64_t catch_up_bytes_sent = 0;
  uint64_t full_syncs_sent = 0;
  uint64_t repaired_buckets = 0;

  // State of the link.
  LinkState state = LinkState::kDown;
  std::string detail;      // Why the link is down or refused.
  uint64_t linked_ms = 0;  // When the link came up.
  // Since when the peer reports another process with this node's id; 0: it does not.
  uint64_t duplicate_since_ms = 0;
  uint64_t last_sequence = 0;     // The sequence number of the latest message.
  uint64_t restart_sequence = 0;  // Answers to earlier messages do not concern the present catch-up.
  uint64_t last_sent_ms = 0;
  // Catching up: the round in progress.
  std::optional<ReadAhead<CatchUp>> round;
  uint64_t background_reads = 0;  // See TakeBackgroundRead.
  // The peer has been sent this node's writes up to this counter, or the present round will send them.
  uint64_t live_sent = 0;
  std::optional<VersionVector> wanted;  // Catching up: the start of the next round, until it is opened.
  bool follows_round = false;           // The round directly follows a completed one.
  bool sends_all = false;               // Catching up: a full Sync instead of the missing versions.
  OutgoingFullSync full;                // Survives the link.
  VersionVector covered;                // The peer has been sent everything up to here on this link.
  uint64_t round_sequence = 0;          // The sequence number of the round's latest message.
  uint64_t round_partial = 0;           // The number of partially synced versions when the round was opened.
  uint64_t partial_sent = 0;            // How many of them the completed rounds on this link included.
  VersionVector relay_mark;             // This node's version vector when relaying was last considered.
  VersionVector relay_known;            // The peer's version vector at that time.
  uint64_t relay_due_ms = 0;            // When relaying is considered again.
  Divergence divergence;
  uint32_t divergent_buckets = 0;  // As of the latest comparison.

  // Messages without an answer yet, to limit the data in flight.
  struct InFlight {
    uint64_t sequence;
    uint64_t bytes;
    uint64_t sent_ms;
  };
  std::deque<InFlight> in_flight;
  uint64_t in_flight_bytes = 0;

  bool IsLinked() const { return state != LinkState::kDown; }
  // Whether the next chunk for the peer is still being read in the background.
  bool IsReading() const {
    return (round && round->IsReading()) || (full.walk && full.walk->IsReading()) ||
           (divergence.walk && divergence.walk->IsReading());
  }
  Origin origin() const { return {node_id, incarnation}; }
  // Whether the peer has lost part of its data. A refilling peer reports an empty version vector.
  bool IsRefilling() const { return version_vector.empty() && birth != 0; }
  // Covers everything that the peer has, complete or partially synced.
  VersionVector Known() const {
    VersionVector known = version_vector;
    known.RaiseAll(pending);
    return known;
  }

  // Resets the state for a new connection. Nothing that was sent on the previous one counts.
  void ResetLink(LinkState new_state, std::string why) {
    state = new_state;
    detail = std::move(why);
    last_sequence = restart_sequence = 0;
    in_flight.clear();
    in_flight_bytes = 0;
    duplicate_since_ms = 0;
    covered = VersionVector();
    partial_sent = 0;
    StopCatchUp();
  }

  // Sends missing versions before any new writes, beginning at `start`, or all versions.
  void BeginCatchUp(VersionVector start) {
    StopCatchUp();
    state = LinkState::kCatchingUp;
    detail.clear();
    wanted = std::move(start);
    sends_all = false;
    restart_sequence = last_sequence + 1;
  }
  void BeginFullSync() {
    BeginCatchUp({});
    sends_all = true;
  }
  void StopCatchUp() {
    round.reset();
    wanted.reset();
    follows_round = false;
    background_reads = 0;
    full.Interrupt();
    divergence.Interrupt();
  }

  // Whether to read the catch-up's next chunk in the background. Otherwise writes wait while it is read.
  //
  // Clients write during a background read. If they write more than the sender's backlog can keep, a later
  // round has to send these writes, and if they wrote faster than this node reads, the catch-up would never
  // end. So all later rounds together get only as many background reads as the first round. A peer that gains
  // on the writes needs fewer.
  bool TakeBackgroundRead() {
    if (!follows_round) {
      ++background_reads;
      return true;
    }
    if (background_reads == 0) return false;
    --background_reads;
    return true;
  }

  void Sent(uint64_t bytes, uint64_t now_ms) {
    in_flight.push_back({last_sequence, bytes, now_ms});
    in_flight_bytes += bytes;
    last_sent_ms = now_ms;
  }

  // Returns when the answered message was sent, unless it has been answered before.
  std::optional<uint64_t> Answered(uint64_t sequence) {
    std::optional<uint64_t> sent_ms;
    while (!in_flight.empty() && in_flight.front().sequence <= sequence) {
      sent_ms = in_flight.front().sent_ms;
      in_flight_bytes -= in_flight.front().bytes;
      in_flight.pop_front();
    }
    return sent_ms;
  }
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_PEER_H_
