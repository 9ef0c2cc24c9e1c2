#include "services/kv/core/replication/full_sync.h"

#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "services/common/error.h"
#include "services/common/reasons.h"

namespace lamppost::kv {

FullSync::FullSync(std::unique_ptr<StoreReader> snapshot, std::string start, uint64_t buckets)
    : snapshot_(std::move(snapshot)),
      versions_(snapshot_.get()),
      buckets_(buckets),
      position_(std::move(start)) {}

absl::StatusOr<FullSync::Chunk> FullSync::Next(uint64_t bytes_max) {
  if (cursor_ == nullptr) cursor_ = snapshot_->Scan(Space::kData, position_, "");
  Chunk chunk;
  chunk.range.start = position_;
  for (size_t looked_at = 0; cursor_->Valid(); cursor_->Next(), ++looked_at) {
    const absl::string_view key = cursor_->key();
    if ((chunk.bytes >= bytes_max && !chunk.entries.empty()) || looked_at == kKeysMax) {
      position_ = std::string(key);
      chunk.range.end = position_;
      return chunk;
    }
    if (buckets_ != kAllBuckets && (buckets_ >> ContentHash::BucketOf(key) & 1) == 0) continue;
    absl::StatusOr<Version> version = versions_.Decode(cursor_->value());
    if (!version.ok()) return version.status();
    if (const auto part = ContentHash::PartOf(key, *version)) found_.Add(key, *part);
    chunk.entries.push_back({std::string(key), *std::move(version)});
    chunk.bytes += ApproximateBytes(chunk.entries.back());
  }
  if (!cursor_->status().ok()) return cursor_->status();
  chunk.last = true;
  return chunk;
}

absl::Status FullSync::Verify(const ContentHash& expected) const {
  std::vector<int> damaged;
  for (int bucket = 0; bucket < ContentHash::kBuckets; ++bucket) {
    const bool differs = found_.buckets()[bucket] != expected.buckets()[bucket];
    if (differs && (buckets_ >> bucket & 1) != 0) damaged.push_back(bucket);
  }
  if (damaged.empty()) return absl::OkStatus();
  return MakeError(absl::StatusCode::kDataLoss, reasons::kContentDamaged,
                   absl::StrCat("the stored versions differ from those that were written, in bucket ",
                                absl::StrJoin(damaged, ", "), " of the content hash"));
}

}  // namespace lamppost::kv
