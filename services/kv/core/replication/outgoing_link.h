// The link to one peer as a state machine: what the peer has been sent, and what it gets next. Sender decides
// on the transitions and builds the messages.
//
// | transition     | from        | to          | when                                                  |
// | BecomeUp       | any         | kProbing    | a connection has opened                               |
// | BeginCatchUp   | any up      | kCatchingUp | the peer accepts data, and may be missing writes      |
// | BeginFullSync  | any up      | kCatchingUp | the same, but the peer may hold deleted keys          |
// | BeginNextRound | kCatchingUp | kCatchingUp | a round has ended, and the backlog lacks later writes |
// | BecomeLive     | kCatchingUp | kLive       | a round has ended; the backlog has all later writes   |
// | ResumePushes   | any up      | kLive       | the backlog has all that an in-sync replica lacks     |
// | BecomeProbing  | any up      | kProbing    | the peer is still starting                            |
// | RewindAfterGap | any up      | kProbing    | the peer has missed a message                         |
// | Postpone       | any up      | kProbing    | one of the two nodes cannot take part in a catch-up   |
// | BecomeRefused  | any up      | kRefused    | one of the two nodes rejects the other                |
// | BecomeDown     | any         | kDown       | the connection has ended, or the peer is retired      |
//
// A transition from any other state aborts the process. A catch-up consists of *rounds*, each of which sends
// from one snapshot of the store. The *backlog* is Sender's in-memory queue of recent writes, and a
// *greeting* is a message without data that only asks for an answer.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_OUTGOING_LINK_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_OUTGOING_LINK_H_

#include <cstdint>
#include <deque>
#include <memory>
#include <optional>
#include <string>

#include "services/clock/clock.h"
#include "services/kv/core/replication/catch_up.h"
#include "services/kv/core/replication/early_tombstones.h"
#include "services/kv/core/replication/outgoing_full_sync.h"
#include "services/kv/core/replication/outgoing_repair.h"
#include "services/kv/core/replication/read_ahead.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {

enum class LinkState {
  kDown,        // No connection.
  kProbing,     // The peer gets only greetings, until an answer allows a catch-up.
  kLive,        // The peer gets new writes as they are committed (pushes).
  kCatchingUp,  // The peer gets the writes that it is missing from the store.
  kRefused,     // One of the two nodes rejects the other. The peer is greeted again periodically.
};

// Numbers the messages of one connection, and tracks those without an answer.
class SendWindow {
 public:
  // Adds a message. Returns its sequence number; the first one is 1.
  uint64_t Add(uint64_t bytes, uint64_t now_ms);
  // Removes the messages up to this sequence number, which need not be a valid one. Returns when the latest
  // removed message was sent, or nullopt if none was removed.
  std::optional<uint64_t> Acknowledge(uint64_t sequence);

  bool empty() const { return in_flight_.empty(); }
  size_t messages() const { return in_flight_.size(); }
  bool IsAnswered(uint64_t sequence) const { return empty() || sequence < in_flight_.front().sequence; }
  uint64_t bytes() const { return bytes_; }
  uint64_t acknowledged_bytes() const { return acknowledged_bytes_; }  // In total.
  uint64_t last_sequence() const { return last_sequence_; }
  uint64_t last_sent_ms() const { return last_sent_ms_; }

 private:
  struct Message {
    uint64_t sequence;
    uint64_t bytes;
    uint64_t sent_ms;
  };

  std::deque<Message> in_flight_;  // Consecutive sequence numbers that end with last_sequence_.
  uint64_t bytes_ = 0;             // The sum over in_flight_.
  uint64_t acknowledged_bytes_ = 0;
  uint64_t last_sequence_ = 0;
  uint64_t last_sent_ms_ = 0;
};

// The version vectors of both nodes when Sender last checked whether the peer needs writes of third nodes.
struct RelayCheck {
  VersionVector own;  // Empty: no check since the link became live.
  VersionVector peer;
  uint64_t next_ms = 0;  // When the next check is due.
};

class OutgoingLink {
 public:
  LinkState state() const { return state_; }
  bool IsUp() const { return state_ != LinkState::kDown; }
  bool IsLive() const { return state_ == LinkState::kLive; }
  bool IsReplicating() const { return IsLive() || state_ == LinkState::kCatchingUp; }
  // For operators: why the link is down, refused or postponed.
  const std::string& detail() const { return detail_; }
  // When the latest connection opened.
  uint64_t up_since_ms() const { return up_since_ms_; }
  // Rises whenever a connection begins or ends.
  uint64_t connections() const { return connections_; }

  // The transitions; see the table at the top of this file. BecomeUp and BecomeDown forget everything that
  // was sent on the previous connection.
  void BecomeUp(uint64_t now_ms);
  void BecomeDown(std::string why);
  // The first round sends the versions that `start` does not cover.
  void BeginCatchUp(VersionVector start);
  // The first round sends all versions.
  void BeginFullSync();
  // REQUIRES for both: HasOpenRound(), and its last chunk has been sent.
  void BeginNextRound(VersionVector start);
  void BecomeLive();
  // Continues with the pushes after this counter. Cancels a running catch-up or repair.
  void ResumePushes(uint64_t own_counter);
  // These two only suspend a catch-up or a repair. The next transition that leaves kProbing cancels the
  // suspended transfer.
  void BecomeProbing();
  void RewindAfterGap();
  // These two cancel a catch-up or a repair.
  void Postpone(std::string why);
  void BecomeRefused(std::string why);

  // Messages and answers.
  const SendWindow& window() const { return window_; }
  // Returns the message's sequence number. REQUIRES: IsUp().
  uint64_t RecordMessage(uint64_t bytes, uint64_t now_ms);
  // Records that the latest message was a push up to this counter. REQUIRES: IsLive().
  void RecordPush(uint64_t own_counter);
  // Records that the latest message was a chunk of the round. REQUIRES: HasOpenRound().
  void RecordChunk(uint64_t bytes);
  // See SendWindow::Acknowledge.
  std::optional<uint64_t> Acknowledge(uint64_t sequence) { return window_.Acknowledge(sequence); }
  // Whether the message with this sequence number was sent before the latest catch-up began, or before
  // IgnoreAnswersInFlight. A refusal of such a message is outdated.
  bool IsStale(uint64_t sequence) const { return sequence < first_current_sequence_; }
  void IgnoreAnswersInFlight() { first_current_sequence_ = window_.last_sequence() + 1; }

  // Since when the peer has been reporting another process with this node's id. 0: it reports none.
  uint64_t duplicate_since_ms() const { return duplicate_since_ms_; }
  void RecordDuplicate(uint64_t now_ms);
  void ClearDuplicate() { duplicate_since_ms_ = 0; }

  // Records that the peer has too little memory for the next message. The peer gets no data until `until_ms`,
  // or until a new connection opens.
  void Withhold(uint64_t needed_memory_bytes, uint64_t until_ms);
  // Returns the memory that the withheld message needs, or 0 if no message is withheld.
  uint64_t NeededMemoryBytes(uint64_t now_ms) const {
    return now_ms < withheld_until_ms_ ? needed_memory_bytes_ : 0;
  }

  // The peer has been sent this node's writes up to this counter, or the open round will send them.
  uint64_t own_sent() const { return own_sent_; }
  // A full Sync on this connection has sent everything up to this vector. Empty: there was none.
  const VersionVector& fully_synced() const { return fully_synced_; }
  void ForgetFullySynced();
  // DataSet::partially_synced_count as of the latest completed round on this connection.
  uint64_t partial_sent() const { return partial_sent_; }

  // The rounds of a catch-up.
  bool HasOpenRound() const { return catch_up_.scan || full_sync_.IsOpen(); }
  // Whether a round has been sent completely since the connection opened or ForgetFullySynced was called.
  bool HasCompletedRound() const { return has_completed_round_; }
  bool IsFullSync() const { return catch_up_.is_full_sync; }
  // Whether the next round directly follows a round that has already sent all partially synced versions. The
  // argument is the current DataSet::partially_synced_count.
  bool HasJustSentPartial(uint64_t partially_synced_count) const;
  // REQUIRES: the state is kCatchingUp, and !HasOpenRound().
  const VersionVector& NextRoundStart() const;
  struct Round {
    std::unique_ptr<CatchUp> scan;
    // The DataSet::partially_synced_count up to which the peer has all partially synced versions after this
    // round.
    uint64_t partial = 0;
    bool extends_previous = false;  // The first chunk builds on the last chunk of the previous round.
  };
  // REQUIRES: the state is kCatchingUp, and !HasOpenRound(). Call OpenFullSync if IsFullSync() holds, and
  // otherwise OpenRound. `self`: this node's origin.
  void OpenRound(Round round, const Origin& self);
  void OpenFullSync(OutgoingFullSync::Source source, OutgoingFullSync::Target target, const Origin& self);
  // REQUIRES: OpenRound has opened the current round.
  ReadAhead<CatchUp>* round_scan();
  // The sequence number of the chunk that the next one builds on; 0: none.
  uint64_t last_chunk_sequence() const { return last_chunk_sequence_; }
  // Whether the link is live and all chunks of the last catch-up are answered, so that only pushes are in
  // flight.
  bool HasOnlyPushes() const { return IsLive() && window_.IsAnswered(last_chunk_sequence_); }
  // Returns whether the next chunk may be read on another thread, and counts that read. Otherwise the chunk
  // is read within a group, and client writes wait meanwhile.
  bool TakeBackgroundRead();
  // Whether the next chunk of a catch-up or a repair is still being read in the background.
  bool IsReading() const;

  // The request ids that precede the chunks of each round; see SyncMessage.
  struct RequestQueue {
    std::deque<RequestRecord> unsent;
    VersionVector covered;       // The ids of these writes are in `unsent`, or have been sent.
    uint64_t last_sequence = 0;  // The sequence number of the latest message with request ids; 0: none.
  };
  RequestQueue* mutable_requests() { return &catch_up_.requests; }

  const OutgoingFullSync& full_sync() const { return full_sync_; }
  OutgoingFullSync* mutable_full_sync() { return &full_sync_; }
  const OutgoingRepair& repair() const { return repair_; }
  OutgoingRepair* mutable_repair() { return &repair_; }
  const EarlyTombstones& early_tombstones() const { return early_tombstones_; }
  EarlyTombstones* mutable_early_tombstones() { return &early_tombstones_; }
  const RelayCheck& relay_check() const { return relay_check_; }
  // REQUIRES: IsLive().
  void RecordRelayCheck(RelayCheck check);

  // Counted since this process started.
  uint64_t catch_up_bytes_sent() const { return catch_up_bytes_sent_; }
  uint64_t full_syncs_sent() const { return full_syncs_sent_; }

 private:
  // In kCatchingUp, exactly one of these holds: next_start is set, scan is set, or full_sync_.IsOpen(). In
  // kProbing, at most one holds, and in the other states none.
  struct CatchUpState {
    std::optional<VersionVector> next_start;  // The next round has yet to be opened.
    std::optional<ReadAhead<CatchUp>> scan;   // Of the open round, unless that is a full Sync.
    bool is_full_sync = false;                // Only the first round can be a full Sync.
    bool is_first_round = true;
    uint64_t background_reads = 0;  // The budget for later rounds; see TakeBackgroundRead.
    RequestQueue requests;
  };

  // Every transition ends here. Checks the invariants of the new state.
  void Enter(LinkState state);
  void CheckIsUp() const;
  void ResetConnection();
  void CancelTransfers();
  void CloseRound();

  LinkState state_ = LinkState::kDown;
  std::string detail_;  // Empty in kCatchingUp and kLive.
  uint64_t up_since_ms_ = 0;
  uint64_t connections_ = 0;

  // Valid for one connection.
  SendWindow window_;                    // Empty in kDown.
  uint64_t first_current_sequence_ = 0;  // At most window_.last_sequence() + 1.
  uint64_t duplicate_since_ms_ = 0;
  uint64_t needed_memory_bytes_ = 0;
  uint64_t withheld_until_ms_ = 0;
  VersionVector fully_synced_;
  bool has_completed_round_ = false;
  uint64_t partial_sent_ = 0;
  EarlyTombstones early_tombstones_;  // Sent only in kRefused.

  // Valid from the opening of a round, or from ResumePushes, until the link leaves kCatchingUp and kLive.
  uint64_t own_sent_ = 0;
  uint64_t last_chunk_sequence_ = 0;
  uint64_t round_partial_ = 0;  // Becomes partial_sent_ when the round is complete.

  CatchUpState catch_up_;
  OutgoingFullSync full_sync_;  // Keeps its position across connections.
  OutgoingRepair repair_;       // Runs only in kLive, and is suspended in kProbing.
  RelayCheck relay_check_;
  uint64_t catch_up_bytes_sent_ = 0;
  uint64_t full_syncs_sent_ = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_OUTGOING_LINK_H_
