#include "services/kv/server/links/predecessors.h"

#include <cstdio>
#include <fstream>
#include <utility>

#include "absl/strings/str_cat.h"
#include "services/common/log.h"
#include "services/kv/core/store/record.h"
#include "services/kv/snapshot/restore.h"

namespace lamppost::kv {

Predecessors::Predecessors(const std::string& directory, WitnessLinkOptions options, WitnessCaller caller)
    : path_(absl::StrCat(directory, "/", kPredecessorsFile)), caller_(std::move(caller)) {
  std::ifstream file(path_);
  for (uint64_t id = 0; file >> std::hex >> id;) cluster_ids_.push_back(id);
  if (cluster_ids_.empty()) return;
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

// A node may only write a record on the condition of a version, so each write follows a read.
void Predecessors::Poll(uint64_t now_ms) {
  constexpr uint64_t kRetryMs = 1000;
  if (cluster_ids_.empty() || now_ms < next_call_ms_) return;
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
      cluster_ids_.pop_back();
      if (cluster_ids_.empty()) std::remove(path_.c_str());
      return;
    }
    next.record = EncodeWitnessRecord(kProtocolVersion, {absl::StrCat(kRestoredPair, "/0")});
    next.if_version = answer->version;
  }
  link_->Send(call_.emplace(std::move(next)), caller_, now_ms);
}

}  // namespace lamppost::kv
