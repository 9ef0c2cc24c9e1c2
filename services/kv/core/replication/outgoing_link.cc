#include "services/kv/core/replication/outgoing_link.h"

#include <utility>

#include "services/common/check.h"

namespace lamppost::kv {

uint64_t SendWindow::Add(uint64_t bytes, uint64_t now_ms) {
  ++last_sequence_;
  in_flight_.push_back({last_sequence_, bytes, now_ms});
  bytes_ += bytes;
  last_sent_ms_ = now_ms;
  return last_sequence_;
}

std::optional<uint64_t> SendWindow::Acknowledge(uint64_t sequence) {
  std::optional<uint64_t> sent_ms;
  while (!in_flight_.empty() && in_flight_.front().sequence <= sequence) {
    sent_ms = in_flight_.front().sent_ms;
    bytes_ -= in_flight_.front().bytes;
    acknowledged_bytes_ += in_flight_.front().bytes;
    in_flight_.pop_front();
  }
  LAMPPOST_CHECK(!in_flight_.empty() || bytes_ == 0, "an empty window has no bytes");
  return sent_ms;
}

void OutgoingLink::Enter(LinkState state) {
  state_ = state;
  const int rounds = catch_up_.next_start.has_value() + catch_up_.scan.has_value() + full_sync_.IsOpen();
  if (state == LinkState::kProbing) {
    LAMPPOST_CHECK(rounds <= 1, "a link has at most one round");
    return;
  }
  LAMPPOST_CHECK(rounds == (state == LinkState::kCatchingUp ? 1 : 0), "only a catch-up has a round");
  LAMPPOST_CHECK(!repair_.IsRunning(), "a repair begins only after the link has become live");
}

void OutgoingLink::CheckIsUp() const {
  LAMPPOST_CHECK(IsUp(), "only BecomeUp leaves the state kDown");
}

void OutgoingLink::ResetConnection() {
  ++connections_;
  window_ = SendWindow();
  first_current_sequence_ = 0;
  duplicate_since_ms_ = 0;
  withheld_until_ms_ = 0;
  ForgetFullySynced();
  partial_sent_ = 0;
  early_tombstones_ = EarlyTombstones();
  CancelTransfers();
}

void OutgoingLink::ForgetFullySynced() {
  fully_synced_ = VersionVector();
  has_completed_round_ = false;
}

void OutgoingLink::CancelTransfers() {
  catch_up_ = CatchUpState();
  full_sync_.Interrupt();
  repair_.Interrupt();
}

void OutgoingLink::BecomeUp(uint64_t now_ms) {
  ResetConnection();
  detail_.clear();
  up_since_ms_ = now_ms;
  Enter(LinkState::kProbing);
}

void OutgoingLink::BecomeDown(std::string why) {
  ResetConnection();
  detail_ = std::move(why);
  Enter(LinkState::kDown);
}

void OutgoingLink::BeginCatchUp(VersionVector start) {
  CheckIsUp();
  CancelTransfers();
  IgnoreAnswersInFlight();
  detail_.clear();
  catch_up_.next_start = std::move(start);
  Enter(LinkState::kCatchingUp);
}

void OutgoingLink::BeginFullSync() {
  BeginCatchUp({});
  catch_up_.is_full_sync = true;
}

void OutgoingLink::CloseRound() {
  LAMPPOST_CHECK(state_ == LinkState::kCatchingUp && HasOpenRound(), "only an open round can end");
  if (full_sync_.IsOpen()) {
    full_sync_.Close();
    fully_synced_ = full_sync_.to();
    ++full_syncs_sent_;
  }
  catch_up_.scan.reset();
  catch_up_.is_full_sync = false;
  catch_up_.is_first_round = false;
  has_completed_round_ = true;
  partial_sent_ = round_partial_;
}

void OutgoingLink::BeginNextRound(VersionVector start) {
  CloseRound();
  catch_up_.next_start = std::move(start);
  Enter(LinkState::kCatchingUp);
}

void OutgoingLink::BecomeLive() {
  CloseRound();
  relay_check_.own = VersionVector();
  Enter(LinkState::kLive);
}

void OutgoingLink::ResumePushes(uint64_t own_counter) {
  CheckIsUp();
  CancelTransfers();
  IgnoreAnswersInFlight();
  detail_.clear();
  own_sent_ = own_counter;
  last_chunk_sequence_ = 0;
  Enter(LinkState::kLive);
}

void OutgoingLink::BecomeProbing() {
  CheckIsUp();
  Enter(LinkState::kProbing);
}

void OutgoingLink::RewindAfterGap() {
  ForgetFullySynced();
  full_sync_.RecordGap();
  BecomeProbing();
}

void OutgoingLink::Postpone(std::string why) {
  CancelTransfers();
  detail_ = std::move(why);
  BecomeProbing();
}

void OutgoingLink::BecomeRefused(std::string why) {
  CheckIsUp();
  CancelTransfers();
  detail_ = std::move(why);
  Enter(LinkState::kRefused);
}

uint64_t OutgoingLink::RecordMessage(uint64_t bytes, uint64_t now_ms) {
  LAMPPOST_CHECK(IsUp(), "a message needs a connection");
  return window_.Add(bytes, now_ms);
}

void OutgoingLink::RecordPush(uint64_t own_counter) {
  LAMPPOST_CHECK(IsLive(), "only a live peer gets pushes");
  own_sent_ = own_counter;
}

void OutgoingLink::RecordChunk(uint64_t bytes) {
  LAMPPOST_CHECK(state_ == LinkState::kCatchingUp && HasOpenRound(), "a chunk belongs to an open round");
  last_chunk_sequence_ = window_.last_sequence();
  catch_up_bytes_sent_ += bytes;
}

void OutgoingLink::RecordDuplicate(uint64_t now_ms) {
  if (duplicate_since_ms_ == 0) duplicate_since_ms_ = now_ms;
}

void OutgoingLink::Withhold(uint64_t needed_memory_bytes, uint64_t until_ms) {
  needed_memory_bytes_ = needed_memory_bytes;
  withheld_until_ms_ = until_ms;
}

void OutgoingLink::RecordRelayCheck(RelayCheck check) {
  LAMPPOST_CHECK(IsLive(), "only a live peer is checked for missing writes of third nodes");
  relay_check_ = std::move(check);
}

bool OutgoingLink::HasJustSentPartial(uint64_t partially_synced_count) const {
  return !catch_up_.is_first_round && round_partial_ == partially_synced_count;
}

const VersionVector& OutgoingLink::NextRoundStart() const {
  LAMPPOST_CHECK(state_ == LinkState::kCatchingUp && catch_up_.next_start, "no round is waiting");
  return *catch_up_.next_start;
}

void OutgoingLink::OpenRound(Round round, const Origin& self) {
  LAMPPOST_CHECK(state_ == LinkState::kCatchingUp && catch_up_.next_start && !IsFullSync(),
                 "no round is waiting");
  catch_up_.next_start.reset();
  own_sent_ = round.scan->to().At(self);
  round_partial_ = round.partial;
  if (!round.extends_previous) last_chunk_sequence_ = 0;
  catch_up_.scan.emplace(std::move(round.scan));
}

void OutgoingLink::OpenFullSync(OutgoingFullSync::Source source, OutgoingFullSync::Target target,
                                const Origin& self) {
  LAMPPOST_CHECK(state_ == LinkState::kCatchingUp && catch_up_.next_start && IsFullSync(),
                 "no full Sync is waiting");
  catch_up_.next_start.reset();
  full_sync_.Open(std::move(source), target);
  own_sent_ = full_sync_.to().At(self);
  round_partial_ = full_sync_.partial();
  last_chunk_sequence_ = 0;
}

ReadAhead<CatchUp>* OutgoingLink::round_scan() {
  LAMPPOST_CHECK(catch_up_.scan.has_value(), "no round is open");
  return &*catch_up_.scan;
}

// Clients keep writing during a background read. If they write more than the sender's backlog can hold,
// another round has to send those writes. If they kept writing faster than this node reads, the catch-up
// would never end. So all later rounds together get only as many background reads as the first round had.
// After that, reads block client writes. If the catch-up is gaining on the clients, its later rounds are
// smaller than the first, and usually stay within this budget.
bool OutgoingLink::TakeBackgroundRead() {
  if (catch_up_.is_first_round) {
    ++catch_up_.background_reads;
    return true;
  }
  if (catch_up_.background_reads == 0) return false;
  --catch_up_.background_reads;
  return true;
}

bool OutgoingLink::IsReading() const {
  return (catch_up_.scan && catch_up_.scan->IsReading()) || full_sync_.IsReading() || repair_.IsReading();
}

}  // namespace lamppost::kv
