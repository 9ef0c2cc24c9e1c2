#include "services/kv/server/monitoring/activity.h"

#include <algorithm>

#include "absl/algorithm/container.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/time/time.h"
#include "services/common/byte_size.h"
#include "services/common/duration_proto.h"
#include "services/common/enum_word.h"
#include "services/kv/server/codec/codec.h"

namespace lamppost::kv {
namespace {

constexpr uint64_t kInSyncLagMsMax = 1000;
constexpr uint64_t kSilenceMsMax = 2000;
constexpr uint64_t kHeartbeatMs = 250;
// A connection that is replaced within this time is no loss.
constexpr uint64_t kReconnectMs = 750;
// The nodes of a cluster rarely start at the same moment.
constexpr uint64_t kFirstAnswerWaitMs = 10'000;
// Longer than the pause between relays, so that the relays around a cut link count as one catch-up.
constexpr uint64_t kCatchUpPauseMs = 3000;
// A smaller catch-up of a peer that was not away is a relay, of which there can be one for each write.
constexpr uint64_t kNotableCatchUpBytes = uint64_t{1} << 20;
// Longer than the pause between the groups of an idle node.
constexpr uint64_t kStallMs = 2000;
constexpr uint64_t kConflictWindowMs = 60'000;

// During a large command, a primary and its replica exchange only the heartbeats of the fail-over. Without
// them, one of the two would leave the in-sync set.
bool HasHeartbeats(const v1::StatusResponse& status, const v1::PeerStatus& peer) {
  const v1::PairStatus& pair = status.pair();
  const auto is_in_sync = [&](const std::string& id) { return absl::c_linear_search(pair.in_sync(), id); };
  return is_in_sync(status.node_id()) && is_in_sync(peer.node_id()) &&
         (pair.primary() == status.node_id() || pair.primary() == peer.node_id());
}

v1::Health HealthOf(const v1::StatusResponse& status, const v1::PeerStatus& peer) {
  const bool is_connected = peer.state() != v1::PEER_STATE_DOWN && peer.state() != v1::PEER_STATE_REFUSED;
  const bool is_silent = MsOf(peer.last_answer_age()) > kSilenceMsMax && !HasHeartbeats(status, peer);
  if (!is_connected || !peer.has_last_answer_age() || is_silent) return v1::HEALTH_UNREACHABLE;
  if (peer.divergent_buckets() > 0) return v1::HEALTH_DIVERGED;
  // A node without writes of its own hears of a peer's progress only at each heartbeat.
  const uint64_t unreported_ms = std::min({MsOf(peer.lag()), MsOf(peer.last_answer_age()), kHeartbeatMs});
  return std::max(MsOf(peer.lag()) - unreported_ms, MsOf(peer.lead())) >= kInSyncLagMsMax
             ? v1::HEALTH_BEHIND
             : v1::HEALTH_IN_SYNC;
}

std::string PeerName(const v1::PeerStatus& peer) {
  return absl::StrCat("peer ", peer.node_id().empty() ? peer.address() : peer.node_id());
}

absl::string_view WhyUnreachable(const v1::PeerStatus& peer) {
  const absl::string_view detail = peer.detail();
  if (detail.empty()) return "it is connected, but does not respond";
  // gRPC wraps the cause in several layers that say nothing new.
  return absl::StartsWith(detail, "failed to connect to all addresses") &&
                 absl::StrContains(detail, "Connection refused")
             ? "connection refused"
             : detail;
}

// For example "300ms", "2.5s" or "1m20s".
std::string RoughDuration(uint64_t ms) {
  const uint64_t unit_ms = ms < 10'000 ? 100 : 1000;
  return absl::FormatDuration(absl::Milliseconds(std::max(ms, unit_ms) / unit_ms * unit_ms));
}

template <typename Item>
void PushBounded(Item item, size_t size_max, std::deque<Item>* items) {
  items->push_back(std::move(item));
  if (items->size() > size_max) items->pop_front();
}

}  // namespace

void JudgeHealth(v1::StatusResponse* status) {
  v1::Health worst = status->state() == v1::NODE_STATE_FILLING ? v1::HEALTH_BEHIND : v1::HEALTH_IN_SYNC;
  for (v1::PeerStatus& peer : *status->mutable_peers()) {
    peer.set_health(HealthOf(*status, peer));
    worst = std::max(worst, peer.health());
  }
  status->set_health(worst);
  constexpr uint64_t kCompactionBytes = 500'000'000;
  v1::DiskStatus* const disk = status->mutable_disk();
  disk->set_nearly_full(disk->free_bytes() < 4 * disk->reserve_bytes() + kCompactionBytes);
}

void ActivityLog::Observe(const v1::StatusResponse& status, uint64_t unix_ms) {
  const uint64_t pause_ms = MsOf(status.uptime()) - std::exchange(now_ms_, MsOf(status.uptime()));
  unix_ms_ = unix_ms;
  if (pause_ms > kStallMs && state_ != v1::NODE_STATE_UNSPECIFIED) {
    Report(v1::SEVERITY_WARNING,
           absl::StrCat("the node was stalled for ", RoughDuration(pause_ms),
                        status.has_redis() ? "; unless SLOWLOG shows a large command, " : "; ",
                        "check its disk, its memory and its CPU load"));
    judges_from_ms_ = now_ms_ + kSilenceMsMax;
  }
  ObserveNode(status);
  ObservePair(status.pair());
  std::map<std::string, PeerHistory> peers;
  for (const v1::PeerStatus& peer : status.peers()) {
    const auto known = peers_.find(peer.address());
    PeerHistory* const history =
        &(peers[peer.address()] = known != peers_.end() ? known->second : PeerHistory{now_ms_});
    ObserveReach(peer, history);
    ObserveCatchUp(peer, history);
    ObserveDivergence(peer, history);
  }
  peers_ = std::move(peers);
  ObserveConflicts(status.conflicts());
  ObserveNumbers(status);
}

void ActivityLog::ObserveReach(const v1::PeerStatus& peer, PeerHistory* history) {
  if (peer.health() != v1::HEALTH_UNREACHABLE) {
    if (std::exchange(history->is_lost, false)) {
      Report(v1::SEVERITY_INFO,
             absl::StrCat(PeerName(peer), " is back after ", RoughDuration(now_ms_ - history->answered_ms)));
    }
    history->answered_ms = now_ms_ - std::min(now_ms_, MsOf(peer.last_answer_age()));
    return;
  }
  const uint64_t wait_ms = peer.has_last_answer_age() ? kReconnectMs : kFirstAnswerWaitMs;
  if (history->is_lost || now_ms_ < std::max(judges_from_ms_, history->answered_ms + wait_ms)) return;
  history->is_lost = true;
  history->was_away = true;
  Report(v1::SEVERITY_WARNING, absl::StrCat(PeerName(peer), " is unreachable: ", WhyUnreachable(peer)));
}

// Most catch-ups end between two observations, so their bytes show them, and not the state of the link.
void ActivityLog::ObserveCatchUp(const v1::PeerStatus& peer, PeerHistory* history) {
  const uint64_t sent = peer.catch_up_bytes_sent();
  const uint64_t bytes = sent - std::min(sent, std::exchange(history->catch_up_bytes_sent, sent));
  std::optional<CatchUp>& catch_up = history->catch_up;
  if (bytes > 0) {
    if (!catch_up) catch_up = CatchUp{now_ms_};
    catch_up->bytes += bytes;
    catch_up->progress_ms = now_ms_;
    const bool is_notable =
        std::exchange(history->was_away, false) || catch_up->bytes >= kNotableCatchUpBytes;
    if (is_notable && !std::exchange(catch_up->is_reported, true))
      Report(v1::SEVERITY_INFO, absl::StrCat("the catch-up of ", PeerName(peer), " has started"));
  }
  if (!catch_up || now_ms_ - catch_up->progress_ms < kCatchUpPauseMs) return;
  const bool is_done = peer.state() == v1::PEER_STATE_LIVE;
  if (!is_done && !history->is_lost) return;
  const CatchUp ended = *std::exchange(catch_up, std::nullopt);
  if (!ended.is_reported) return;
  Report(v1::SEVERITY_INFO,
         absl::StrCat("the catch-up of ", PeerName(peer),
                      is_done ? " has finished: " : " was interrupted: ", RoundedByteSize(ended.bytes),
                      " in ", RoughDuration(ended.progress_ms - ended.began_ms)));
}

void ActivityLog::ObserveDivergence(const v1::PeerStatus& peer, PeerHistory* history) {
  const bool is_diverged = peer.divergent_buckets() > 0;
  if (is_diverged == std::exchange(history->is_diverged, is_diverged)) return;
  if (!is_diverged) return Keep(v1::SEVERITY_INFO, absl::StrCat(PeerName(peer), " has the same data again"));
  Keep(v1::SEVERITY_WARNING,
       absl::StrCat(PeerName(peer), " has diverged: the same writes, but different data"));
}

void ActivityLog::ObserveNode(const v1::StatusResponse& status) {
  const bool is_first = state_ == v1::NODE_STATE_UNSPECIFIED;
  if (is_first) Keep(v1::SEVERITY_INFO, absl::StrCat("the node has started, version ", status.version()));
  const v1::NodeState previous_state = std::exchange(state_, status.state());
  const bool is_usual = state_ == v1::NODE_STATE_SERVING || state_ == v1::NODE_STATE_CATCHING_UP ||
                        state_ == v1::NODE_STATE_JOINING;
  if (state_ != previous_state && state_ != v1::NODE_STATE_DECIDING &&
      !(is_first && state_ == v1::NODE_STATE_SERVING))
    Keep(is_usual ? v1::SEVERITY_INFO : v1::SEVERITY_WARNING,
         absl::StrCat("the node's state is ", EnumWord(state_)));
  if (status.write_refusal() != std::exchange(write_refusal_, status.write_refusal())) {
    if (!status.has_write_refusal()) {
      Keep(v1::SEVERITY_INFO, "the node accepts writes again");
    } else {
      Keep(v1::SEVERITY_WARNING, absl::StrCat("the node rejects writes: ", EnumReason(write_refusal_)));
    }
  }
  // The free space may waver around the limit, so it is compared only once for each sample.
  if (now_ms_ - sampled_ms_ < kSampleMs && !is_first) return;
  if (status.disk().nearly_full() == std::exchange(is_disk_nearly_full_, status.disk().nearly_full())) return;
  Report(is_disk_nearly_full_ ? v1::SEVERITY_WARNING : v1::SEVERITY_INFO,
         absl::StrCat(
             is_disk_nearly_full_ ? "the disk is nearly full: " : "the disk has enough free space again: ",
             RoundedByteSize(status.disk().free_bytes()), " are free"));
}

void ActivityLog::ObservePair(const v1::PairStatus& pair) {
  if (std::exchange(pair_detail_, pair.detail()) == pair.detail() || pair.detail().empty()) return;
  Keep(v1::SEVERITY_INFO, absl::StrCat("Pair: ", pair.detail()));
}

void ActivityLog::ObserveConflicts(uint64_t conflicts) {
  if (conflicts == reported_conflicts_) return;
  if (!first_conflict_ms_) first_conflict_ms_ = now_ms_;
  if (now_ms_ - *first_conflict_ms_ < kConflictWindowMs) return;
  const uint64_t count = conflicts - std::exchange(reported_conflicts_, conflicts);
  first_conflict_ms_.reset();
  Report(v1::SEVERITY_INFO, absl::StrCat(count, count == 1 ? " conflict" : " conflicts",
                                         " in the last minute; 'lamppost conflicts' lists the lost values"));
}

void ActivityLog::ObserveNumbers(const v1::StatusResponse& status) {
  for (const v1::PeerStatus& peer : status.peers())
    longest_lag_ms_ = std::max(longest_lag_ms_, MsOf(peer.lag()));
  if (now_ms_ - sampled_ms_ < kSampleMs) return;
  const RequestMeter::Summary requests = requests_->Take();
  v1::ActivitySample sample;
  ToProto(unix_ms_, sample.mutable_at());
  *sample.mutable_duration() = DurationOfMs(now_ms_ - std::exchange(sampled_ms_, now_ms_));
  sample.set_requests(requests.requests);
  *sample.mutable_median_latency() = DurationOfUs(requests.median_us);
  *sample.mutable_p99_latency() = DurationOfUs(requests.p99_us);
  *sample.mutable_lag() = DurationOfMs(std::exchange(longest_lag_ms_, 0));
  sample.set_conflicts(status.conflicts() - std::exchange(sampled_conflicts_, status.conflicts()));
  PushBounded(std::move(sample), kSamplesMax, &samples_);
}

void ActivityLog::Keep(v1::Severity severity, std::string text) {
  v1::ActivityEvent event;
  ToProto(unix_ms_, event.mutable_at());
  event.set_severity(severity);
  event.set_text(std::move(text));
  PushBounded(std::move(event), kEventsMax, &events_);
}

void ActivityLog::Report(v1::Severity severity, std::string text) {
  write_(severity == v1::SEVERITY_WARNING ? LogLevel::kWarn : LogLevel::kInfo, text);
  Keep(severity, std::move(text));
}

void ActivityLog::Fill(v1::Activity* activity) const {
  for (const v1::ActivitySample& sample : samples_) *activity->add_samples() = sample;
  for (const v1::ActivityEvent& event : events_) *activity->add_events() = event;
}

}  // namespace lamppost::kv
