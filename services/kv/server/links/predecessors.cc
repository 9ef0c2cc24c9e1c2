#include "services/kv/server/links/predecessors.h"

#include <cstdio>
#include <fstream>
#include <utility>

#include "absl/algorithm/container.h"
#include "absl/strings/str_cat.h"
#include "services/common/duration_proto.h"
#include "services/common/log.h"
#include "services/kv/core/store/record.h"
#include "services/kv/snapshot/restore.h"

namespace lamppost::kv {

Predecessors::Predecessors(const std::string& directory, WitnessLinkOptions options, WitnessCaller caller)
    : path_(absl::StrCat(directory, "/", kPredecessorsFile)), caller_(std::move(caller)) {
  std::ifstream file(path_);
  for (uint64_t id = 0; file >> std::hex >> id;) cluster_ids_.push_back(id);
  if (cluster_ids_.empty()) return;
  file.clear();
  std::string word;
  spares_active_pairs_ = file >> word && word == kUnlessActive;
  options.on_answer = [this](WitnessAnswer answer) {
    absl::MutexLock lock(&mutex_);
    answer_ = std::move(answer);
  };
  link_.emplace(std::move(options));
}

std::optional<WitnessAnswer> Predecessors::TakeAnswer() {
  absl::MutexLock lock(&mutex_);
  return std::exchange(answer_, std::nullopt);
}

void Predecessors::Observe(const v1::StatusResponse& of_witness) {
  if (!spares_active_pairs_) return;
  absl::MutexLock lock(&mutex_);
  status_ = of_witness;
}

std::optional<bool> Predecessors::JudgeActivity(uint64_t now_ms) {
  absl::MutexLock lock(&mutex_);
  const std::optional<v1::StatusResponse> status = std::exchange(status_, std::nullopt);
  if (!status) return std::nullopt;
  if (!absl::c_linear_search(status->active_cluster_ids(), ClusterId{cluster_ids_.back()}.ToHex()))
    return MsOf(status->uptime()) >= kWatchMs ? std::optional(false) : std::nullopt;
  if (!active_since_ms_) active_since_ms_ = now_ms;
  return now_ms >= *active_since_ms_ + kWatchMs ? std::optional(true) : std::nullopt;
}

void Predecessors::FinishLastPair() {
  is_known_inactive_ = false;
  active_since_ms_.reset();
  cluster_ids_.pop_back();
  if (cluster_ids_.empty()) std::remove(path_.c_str());
}

// A node may only write a record on the condition of a version, so each write follows a read.
void Predecessors::Poll(uint64_t own_cluster_id, uint64_t now_ms) {
  constexpr uint64_t kRetryMs = 1000;
  if (cluster_ids_.empty() || now_ms < next_call_ms_) return;
  if (!call_ && cluster_ids_.back() == own_cluster_id) return FinishLastPair();
  if (spares_active_pairs_ && !is_known_inactive_) {
    const std::optional<bool> is_active = JudgeActivity(now_ms);
    if (!is_active) return;
    if (*is_active) {
      Log(LogLevel::kWarn,
          "the pair of the restored backup is still using the witness, and keeps its right to serve; "
          "unless this is a drill, shut its hosts down");
      return FinishLastPair();
    }
    is_known_inactive_ = true;
  }
  WitnessCall next = {.cluster_id = cluster_ids_.back()};
  if (call_) {
    const std::optional<WitnessAnswer> answer = TakeAnswer();
    if (!answer) return;
    const bool was_write = std::exchange(call_, std::nullopt)->record.has_value();
    if (!answer->status.ok()) {
      next_call_ms_ = now_ms + kRetryMs;
      return;
    }
    if (was_write) {
      Log(LogLevel::kInfo,
          "the witness no longer lets a node with the data from before the restore run without a replica");
      return FinishLastPair();
    }
    next.record = EncodeWitnessRecord(kProtocolVersion, {absl::StrCat(kRestoredPair, "/0")});
    next.if_version = answer->version;
  }
  link_->Send(call_.emplace(std::move(next)), caller_, now_ms);
}

}  // namespace lamppost::kv
