#include "services/kv/core/replication/outgoing_full_sync.h"

#include <utility>

#include "services/common/check.h"

namespace lamppost::kv {

// A full Sync resumes only if all of these hold:
// 1. The peer has neither accepted the last chunk nor lost its position.
// 2. The receiver is the same process in the same incarnation, so it still has the earlier chunks.
// 3. No tombstone above `to` has been collected since the full Sync began. Otherwise the receiver could have
//    got the key in an earlier chunk, and would never learn of the deletion.
void OutgoingFullSync::Open(Source source, Target target) {
  LAMPPOST_CHECK(!IsOpen() && unanswered_.empty(), "the previous full Sync is interrupted first");
  const bool resumes = is_resumable_ && target_ == target && source.gc_watermark.IsCoveredBy(to_);
  if (!resumes) {
    to_ = std::move(source.version_vector);
    partial_ = source.partial;
    reached_.clear();
  }
  target_ = target;
  gc_watermark_ = std::move(source.gc_watermark);
  is_resumable_ = true;
  has_advanced_ = false;
  scan_.emplace(std::make_unique<FullSync>(std::move(source.snapshot), reached_, FullSync::kAllBuckets));
}

void OutgoingFullSync::Close() {
  LAMPPOST_CHECK(IsOpen(), "no full Sync is open");
  scan_.reset();
}

void OutgoingFullSync::Interrupt() {
  scan_.reset();
  unanswered_.clear();
}

ReadAhead<FullSync>* OutgoingFullSync::scan() {
  LAMPPOST_CHECK(IsOpen(), "no full Sync is open");
  return &*scan_;
}

void OutgoingFullSync::RecordChunk(uint64_t sequence, const FullSync::Chunk& chunk) {
  LAMPPOST_CHECK(IsOpen(), "no full Sync is open");
  LAMPPOST_CHECK(chunk.range.start == (unanswered_.empty() ? reached_ : unanswered_.back().end),
                 "the chunks of a full Sync are adjacent");
  unanswered_.push_back({sequence, chunk.range.end, chunk.last});
}

void OutgoingFullSync::RecordAccepted(uint64_t sequence) {
  while (!unanswered_.empty() && unanswered_.front().sequence <= sequence) {
    reached_ = std::move(unanswered_.front().end);
    has_advanced_ = true;
    if (unanswered_.front().last) is_resumable_ = false;
    unanswered_.pop_front();
  }
}

void OutgoingFullSync::RecordGap() {
  if (!has_advanced_) is_resumable_ = false;
}

}  // namespace lamppost::kv
