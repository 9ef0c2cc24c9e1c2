#include "services/kv/core/replication/peer.h"

#include <algorithm>
#include <cstdlib>
#include <utility>

#include "services/common/check.h"

namespace lamppost::kv {

// The peer read its clock at some moment during the round trip (F. Cristian, "Probabilistic Clock
// Synchronization", 1989), which gives a range of possible offsets. The offset closest to 0 is used, so that
// a slow link is not mistaken for a wrong clock.
ClockOffset::Change ClockOffset::Measure(uint64_t peer_unix_ms, uint64_t own_unix_ms,
                                         uint64_t round_trip_ms) {
  constexpr int64_t kLargeMs = 500;
  const int64_t least = static_cast<int64_t>(peer_unix_ms) - static_cast<int64_t>(own_unix_ms);
  const int64_t greatest = least + static_cast<int64_t>(round_trip_ms);
  ms_ = std::clamp<int64_t>(0, least, greatest);
  if (!is_large_ && std::abs(ms_) > kLargeMs) {
    is_large_ = true;
    return Change::kBecameLarge;
  }
  if (is_large_ && std::max(-least, greatest) < kLargeMs) {
    is_large_ = false;
    return Change::kBecameSmall;
  }
  return Change::kNone;
}

void Peer::Retire(std::string why) {
  LAMPPOST_CHECK(!is_retired_, "only a member can be retired");
  is_retired_ = true;
  link_.BecomeDown(std::move(why));
  RequestReconnect();
  incarnation_ = 0;
  has_answered_ = false;
  report_ = NodeReport();
  incompatibility_.reset();
}

void Peer::Reinstate() {
  LAMPPOST_CHECK(is_retired_, "only a retired peer can be reinstated");
  LAMPPOST_CHECK(!link_.IsUp(), "a retired peer has no link");
  is_retired_ = false;
  link_.BecomeDown("");
}

VersionVector Peer::Known() const {
  VersionVector known = report_.version_vector;
  known.RaiseAll(report_.incoming);
  return known;
}

void Peer::RecordReceipt(uint64_t frame, uint64_t now_ms) {
  last_receipt_ms_ = now_ms;
  furthest_frame_ = std::max(furthest_frame_, frame);
}

void Peer::RecordAnswer(const SyncAnswer& answer, uint64_t now_ms) {
  LAMPPOST_CHECK(link_.IsUp() && !is_retired_, "an answer counts only while its link is up");
  LAMPPOST_CHECK(answer.clock.origin.node_id == node_id_, "the identity is checked before an answer counts");
  has_answered_ = true;
  last_answer_ms_ = now_ms;
  last_refusal_ = answer.refusal;
  incompatibility_.reset();
  report_ = answer;
  report_.unix_ms = std::min(report_.unix_ms, kUnixMsMax);
}

}  // namespace lamppost::kv
