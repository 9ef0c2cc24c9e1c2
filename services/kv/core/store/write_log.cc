#include "services/kv/core/store/write_log.h"

#include <algorithm>
#include <memory>
#include <utility>

#include "services/common/check.h"
#include "services/storage/coding.h"

namespace lamppost::kv {
namespace {

// Counted for each segment besides its entries, so that the limit also bounds the list of segments in memory.
constexpr uint64_t kSegmentOverheadBytes = 64;
// A segment ends at this size, because a search reads each segment as a whole.
constexpr size_t kSegmentBytes = size_t{240} << 10;

}  // namespace

std::string EncodeSegmentKey(const SegmentKey& key) {
  std::string out;
  PutBigEndian64(key.origin, &out);
  PutBigEndian64(key.last_counter, &out);
  PutBigEndian64(key.sequence, &out);
  return out;
}

absl::StatusOr<SegmentKey> DecodeSegmentKey(absl::string_view bytes) {
  Decoder decoder(bytes);
  const uint64_t origin = decoder.BigEndian64();
  const SegmentKey key{static_cast<OriginNumber>(origin), decoder.BigEndian64(), decoder.BigEndian64()};
  if (!decoder.Done() || key.origin != origin) return DamagedRecord("log");
  return key;
}

// Each counter is stored as its XOR with the previous one. That is a small number, also if the counter falls.
absl::Status ReadSegment(absl::string_view bytes,
                         absl::FunctionRef<void(uint64_t counter, absl::string_view key)> visit) {
  Decoder decoder(bytes);
  KeySequence keys;
  uint64_t counter = 0;
  while (!decoder.rest().empty()) {
    counter ^= decoder.Varint();
    const absl::string_view key = keys.Get(&decoder);
    if (decoder.ok()) visit(counter, key);
  }
  return decoder.ok() ? absl::OkStatus() : DamagedRecord("log");
}

absl::Status WriteLog::Load(const StoreReader& store) {
  const std::unique_ptr<Cursor> cursor = store.Scan(Space::kLog, "", "");
  for (; cursor->Valid(); cursor->Next()) {
    const absl::StatusOr<SegmentKey> key = DecodeSegmentKey(cursor->key());
    if (!key.ok()) return key.status();
    const bool is_possible =
        key->origin < state_->dictionary.origins.size() && key->last_counter <= state_->max_write;
    if (!is_possible) return DamagedRecord("log");
    segments_.push_back({*key, kSegmentOverheadBytes + cursor->value().size()});
    bytes_ += segments_.back().bytes;
    next_sequence_ = std::max(next_sequence_, key->sequence + 1);
  }
  std::sort(segments_.begin(), segments_.end(),
            [](const Segment& a, const Segment& b) { return a.key.sequence < b.key.sequence; });
  return cursor->status();
}

void WriteLog::Add(OriginNumber origin, uint64_t counter, absl::string_view key) {
  std::vector<NewSegment>& segments = staged_[origin].segments;
  if (segments.empty() || segments.back().entries.size() >= kSegmentBytes) {
    // The staged segments already exceed the log's limit, so WriteTo would trim the log at once.
    if (segments.size() * kSegmentBytes > bytes_max_) return Omit(origin, counter);
    if (!segments.empty()) segments.back().entries.shrink_to_fit();
    segments.emplace_back();
  }
  NewSegment& segment = segments.back();
  PutVarint(counter ^ segment.previous_counter, &segment.entries);
  segment.keys.Put(key, &segment.entries);
  segment.previous_counter = counter;
  segment.last_counter = std::max(segment.last_counter, counter);
}

void WriteLog::Omit(OriginNumber origin, uint64_t counter) {
  Staged& staged = staged_[origin];
  staged.omitted_counter = std::max(staged.omitted_counter, counter);
}

void WriteLog::RaiseStart(OriginNumber origin, uint64_t counter) {
  state_->log_start.Raise(state_->dictionary.origins[origin], counter);
}

void WriteLog::WriteTo(WriteBatch* batch) {
  if (staged_.empty()) return;
  for (auto& [origin, staged] : staged_) {
    if (staged.omitted_counter != 0) RaiseStart(origin, staged.omitted_counter);
    for (NewSegment& segment : staged.segments) {
      const SegmentKey key{origin, segment.last_counter, next_sequence_};
      ++next_sequence_;
      segments_.push_back({key, kSegmentOverheadBytes + segment.entries.size()});
      bytes_ += segments_.back().bytes;
      batch->Put(Space::kLog, EncodeSegmentKey(key), std::move(segment.entries));
    }
  }
  staged_.clear();
  while (bytes_ > bytes_max_) {
    LAMPPOST_CHECK(!segments_.empty(), "an empty log has no bytes");
    const Segment& oldest = segments_.front();
    batch->Remove(Space::kLog, EncodeSegmentKey(oldest.key));
    RaiseStart(oldest.key.origin, oldest.key.last_counter);
    bytes_ -= oldest.bytes;
    segments_.pop_front();
  }
}

}  // namespace lamppost::kv
