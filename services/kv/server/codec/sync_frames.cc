#include "services/kv/server/codec/sync_frames.h"

#include <algorithm>
#include <variant>

#include "absl/types/span.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {
namespace {

// The largest entry is one of the ledger, with the name of a field and two values.
constexpr uint64_t kPartBytesMax = 4 * kValueBytesMax;

FrameWriter::Part EncodePart(absl::Span<const KeyedVersion> entries, size_t start, const FrameSizes& sizes) {
  size_t end = start;
  for (uint64_t bytes = 0; end < entries.size() && bytes < sizes.part_bytes; ++end)
    bytes += ApproximateBytes(entries[end]);
  return {std::make_shared<const std::string>(EncodeEntries(entries.subspan(start, end - start))), end};
}

absl::Status MismatchedFrames() {
  return InvalidInput(reasons::kMessageInvalid, "the frames of a message do not fit together");
}

absl::Status OversizedFrames() {
  return InvalidInput(reasons::kMessageInvalid,
                      "a message is too large for the receiver's --memory-bytes-max");
}

}  // namespace

std::string FrameWriter::Next() {
  LAMPPOST_CHECK(!IsDone(), "a Sync ends with its envelope");
  const std::vector<KeyedVersion>& entries = EntriesOf(message_);
  const bool is_small = frames_ == 0 && part_.bytes->size() <= sizes_.frame_bytes;
  if (part_.end == entries.size() && (is_small || offset_ == part_.bytes->size())) {
    const std::string rest = std::exchange(part_.bytes, nullptr)->substr(offset_);
    return rest + EncodeEnvelope(message_, rest);
  }
  if (offset_ == part_.bytes->size()) {
    part_ = EncodePart(entries, part_.end, sizes_);
    offset_ = 0;
  }
  SyncFrame frame = {entries.size(), part_.bytes->size(), part_.bytes->substr(offset_, sizes_.frame_bytes)};
  offset_ += frame.data.size();
  ++frames_;
  return EncodeFrame(message_.clock, std::move(frame));
}

// Peers are usually sent the latest entries, so the search begins there.
FrameWriter::Part SyncEncoder::FirstPartOf(const Entries& entries) {
  constexpr size_t kEncodedMax = 64;
  std::erase_if(encoded_, [](const Encoded& encoded) { return encoded.entries.expired(); });
  if (entries == nullptr) return {std::make_shared<const std::string>()};
  const auto is_same = [&](const Encoded& encoded) { return encoded.entries.lock() == entries; };
  const auto found = std::find_if(encoded_.rbegin(), encoded_.rend(), is_same);
  if (found != encoded_.rend()) return found->first;
  if (encoded_.size() == kEncodedMax) encoded_.pop_front();
  encoded_.push_back({entries, EncodePart(*entries, 0, sizes_)});
  return encoded_.back().first;
}

FrameWriter SyncEncoder::Encode(SyncMessage message) {
  FrameWriter::Part first = FirstPartOf(message.entries);
  return FrameWriter(std::move(message), std::move(first), sizes_);
}

absl::Status FrameReader::Add(const SyncFrame& frame) {
  if (frame.versions > memory_bytes_max_ / VersionMemoryBytes(0, 0) ||
      frame.part_bytes > std::min(kPartBytesMax, memory_bytes_max_))
    return OversizedFrames();
  if (++sync_.frames == 1) sync_.entries.reserve(sync_.versions = frame.versions);
  if (frame.versions != sync_.versions || sync_.part.size() + frame.data.size() > frame.part_bytes)
    return MismatchedFrames();
  sync_.part.reserve(frame.part_bytes);
  sync_.part += frame.data;
  if (sync_.part.size() < frame.part_bytes) return absl::OkStatus();

  const size_t start = sync_.entries.size();
  if (absl::Status status = DecodeEntries(sync_.part, &sync_.entries, &sync_.unknown_value); !status.ok())
    return status;
  if (sync_.entries.size() > sync_.versions) return MismatchedFrames();
  sync_.part.clear();
  sync_.memory_bytes += MemoryBytesOf(absl::MakeConstSpan(sync_.entries).subspan(start));
  return sync_.memory_bytes <= memory_bytes_max_ ? absl::OkStatus() : OversizedFrames();
}

absl::StatusOr<std::optional<SyncMessage>> FrameReader::Read(absl::string_view request) {
  absl::StatusOr<std::variant<SyncMessage, SyncFrame>> decoded = DecodeSyncOrFrame(request);
  if (!decoded.ok()) return decoded.status();
  if (const auto* frame = std::get_if<SyncFrame>(&*decoded)) {
    if (absl::Status status = Add(*frame); !status.ok()) return status;
    return std::nullopt;
  }
  SyncMessage& message = std::get<SyncMessage>(*decoded);
  if (sync_.frames > 0) {
    PartialSync sync = std::exchange(sync_, {});
    if (message.entries != nullptr || !sync.part.empty() || sync.entries.size() != sync.versions)
      return MismatchedFrames();
    if (!sync.unknown_value.empty()) message.dialect.unknown_value = std::move(sync.unknown_value);
    if (message.dialect.IsReadableBy(kProtocolVersion))
      message.entries = std::make_shared<const std::vector<KeyedVersion>>(std::move(sync.entries));
  }
  return std::make_optional(std::move(message));
}

}  // namespace lamppost::kv
