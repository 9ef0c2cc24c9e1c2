// What an operator wants to know of a node: how its peers are doing, what has happened, and the numbers of
// the last minutes. All of it is derived from successive answers to Status, so the log, the metrics, the
// command line and the console cannot disagree.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_SERVER_MONITORING_ACTIVITY_H_
#define LAMPPOST_SERVICES_KV_SERVER_MONITORING_ACTIVITY_H_

#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <utility>

#include "lamppost/kv/v1/status.pb.h"
#include "services/common/log.h"
#include "services/kv/driver/request_meter.h"

namespace lamppost::kv {

// Sets the health of the peers and of the node, and disk.nearly_full, from the other fields.
void JudgeHealth(v1::StatusResponse* status);

class ActivityLog {
 public:
  static constexpr uint64_t kSampleMs = 5000;
  static constexpr size_t kSamplesMax = 15 * 60'000 / kSampleMs;
  static constexpr size_t kEventsMax = 200;

  // Writes a line to the process's log.
  using Write = std::function<void(LogLevel, const std::string& text)>;

  // The meter must outlive this object, which takes its requests.
  ActivityLog(RequestMeter* requests, Write write) : requests_(requests), write_(std::move(write)) {}

  // Call it at least about once a second, after JudgeHealth. The status's uptime is the time.
  void Observe(const v1::StatusResponse& status, uint64_t unix_ms);
  void Fill(v1::Activity* activity) const;

 private:
  struct CatchUp {
    uint64_t began_ms = 0;
    uint64_t progress_ms = 0;  // When it last sent something.
    uint64_t bytes = 0;
    bool is_reported = false;
  };
  struct PeerHistory {
    uint64_t answered_ms = 0;  // Or when the peer became known.
    bool is_lost = false;      // It was reported as unreachable, and not as back yet.
    bool was_away = false;     // It was reported as unreachable since its latest catch-up.
    bool is_diverged = false;
    uint64_t catch_up_bytes_sent = 0;
    std::optional<CatchUp> catch_up;
  };

  void ObserveReach(const v1::PeerStatus& peer, PeerHistory* history);
  void ObserveCatchUp(const v1::PeerStatus& peer, PeerHistory* history);
  void ObserveDivergence(const v1::PeerStatus& peer, PeerHistory* history);
  void ObserveNode(const v1::StatusResponse& status);
  void ObservePair(const v1::PairStatus& pair);
  void ObserveConflicts(uint64_t conflicts);
  void ObserveNumbers(const v1::StatusResponse& status);
  // Keep only lists the event, because another part of the node logs it. Report also logs it.
  void Keep(v1::Severity severity, std::string text);
  void Report(v1::Severity severity, std::string text);

  RequestMeter* const requests_;
  const Write write_;
  uint64_t now_ms_ = 0;
  uint64_t unix_ms_ = 0;
  uint64_t judges_from_ms_ = 0;  // After a stall, all peers seem silent until their answers are read.
  std::map<std::string, PeerHistory> peers_;          // By address.
  v1::NodeState state_ = v1::NODE_STATE_UNSPECIFIED;  // Until the first status.
  v1::WriteRefusal write_refusal_ = v1::WRITE_REFUSAL_UNSPECIFIED;
  std::string pair_detail_;
  bool is_disk_nearly_full_ = false;
  uint64_t reported_conflicts_ = 0;
  std::optional<uint64_t> first_conflict_ms_;  // Of those that are not reported yet.
  // The sample in progress.
  uint64_t sampled_ms_ = 0;
  uint64_t sampled_conflicts_ = 0;
  uint64_t longest_lag_ms_ = 0;
  std::deque<v1::ActivitySample> samples_;
  std::deque<v1::ActivityEvent> events_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_MONITORING_ACTIVITY_H_
