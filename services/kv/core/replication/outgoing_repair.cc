#include "services/kv/core/replication/outgoing_repair.h"

#include <algorithm>
#include <bit>
#include <utility>

#include "services/common/check.h"

namespace lamppost::kv {

void OutgoingRepair::RecordAgreement() {
  divergent_buckets_ = 0;
  differs_since_ms_ = 0;
  pause_ms_ = 0;
}

bool OutgoingRepair::RecordDifference(uint64_t now_ms, uint64_t delay_ms) {
  constexpr uint64_t kPauseMaxMs = 60'000;
  if (differs_since_ms_ == 0) {
    differs_since_ms_ = now_ms;
    compare_at_ms_ = now_ms + delay_ms;
    return false;
  }
  if (now_ms < compare_at_ms_) return false;
  pause_ms_ = std::min(std::max(2 * pause_ms_, delay_ms), kPauseMaxMs);
  compare_at_ms_ = now_ms + pause_ms_;
  return true;
}

void OutgoingRepair::Begin(uint64_t buckets) {
  LAMPPOST_CHECK(!IsRunning(), "a link has one repair at a time");
  buckets_ = buckets;
  divergent_buckets_ = static_cast<uint32_t>(std::popcount(buckets));
}

void OutgoingRepair::OpenScan(std::unique_ptr<StoreReader> snapshot, VersionVector version_vector,
                              const ContentHash& hash) {
  LAMPPOST_CHECK(IsRunning() && !HasScan(), "a repair has one scan at a time");
  scan_.emplace(std::make_unique<FullSync>(std::move(snapshot), "", buckets_));
  version_vector_ = std::move(version_vector);
  hash_ = hash;
}

absl::Status OutgoingRepair::Verify() {
  LAMPPOST_CHECK(HasScan() && !is_verified_, "only the first scan verifies the buckets");
  absl::Status status = scan_->scan().Verify(hash_);
  scan_.reset();
  if (status.ok()) {
    is_verified_ = true;
  } else {
    Interrupt();
  }
  return status;
}

void OutgoingRepair::Finish() {
  LAMPPOST_CHECK(HasScan() && is_verified_, "only verified buckets are sent");
  repaired_buckets_ += static_cast<uint64_t>(std::popcount(buckets_));
  Interrupt();
}

void OutgoingRepair::Interrupt() {
  scan_.reset();
  is_verified_ = false;
  buckets_ = 0;
}

ReadAhead<FullSync>* OutgoingRepair::scan() {
  LAMPPOST_CHECK(HasScan(), "the repair has no scan");
  return &*scan_;
}

}  // namespace lamppost::kv
