// Carries Syncs of any size over a link, in requests of a limited size.
//
// A small Sync is one request. A larger one sends its entries ahead, in *frames*, and ends with a request
// that has all other fields. The receiver keeps the entries in memory, so the replicator gets the whole Sync,
// or nothing if the link breaks.
//
// The entries are encoded and decoded in *parts*, each of which fills one or several frames. So neither node
// holds a second copy of a large event, and no single step takes long.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_SERVER_CODEC_SYNC_FRAMES_H_
#define LAMPPOST_SERVICES_KV_SERVER_CODEC_SYNC_FRAMES_H_

#include <cstddef>
#include <cstdint>
#include <deque>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/server/codec/sync_codec.h"

namespace lamppost::kv {

struct FrameSizes {
  // A link counts as dead after some seconds without a receipt, so this sets the lowest speed: 256 kbit/s.
  size_t frame_bytes = size_t{128} << 10;
  // A part ends with the entry that reaches this sum of ApproximateBytes. An ordinary Sync has one part.
  uint64_t part_bytes = uint64_t{2} << 20;
};

// Produces the requests of one Sync.
class FrameWriter {
 public:
  struct Part {
    std::shared_ptr<const std::string> bytes;
    size_t end = 0;  // The index of the first entry after it.
  };

  // SyncEncoder makes writers.
  FrameWriter(SyncMessage message, Part first, FrameSizes sizes)
      : message_(std::move(message)), sizes_(sizes), part_(std::move(first)) {}

  // Returns the next request. It is a frame unless IsDone() afterwards. REQUIRES: !IsDone().
  std::string Next();
  bool IsDone() const { return part_.bytes == nullptr; }
  // The number of frames so far.
  uint64_t frames() const { return frames_; }

 private:
  SyncMessage message_;
  FrameSizes sizes_;
  Part part_;
  size_t offset_ = 0;  // The frames so far have these bytes of part_.
  uint64_t frames_ = 0;
};

// Encodes the first part of a Sync only once for all peers.
class SyncEncoder {
 public:
  explicit SyncEncoder(FrameSizes sizes = {}) : sizes_(sizes) {}

  // The result may move to another thread.
  FrameWriter Encode(SyncMessage message);
  FrameWriter::Part FirstPartOf(const Entries& entries);

 private:
  struct Encoded {
    std::weak_ptr<const std::vector<KeyedVersion>> entries;
    FrameWriter::Part first;
  };

  const FrameSizes sizes_;
  // For entries that still exist, so the backlog of the replicator limits the memory. The oldest first.
  std::deque<Encoded> encoded_;
};

// Turns the requests of one link back into Syncs.
class FrameReader {
 public:
  // memory_bytes_max: as in ReplicatorOptions.
  explicit FrameReader(uint64_t memory_bytes_max = 0)
      : memory_bytes_max_(memory_bytes_max == 0 ? UINT64_MAX : memory_bytes_max) {}

  // Returns nothing for a frame. Errors as for DecodeSyncOrFrame; MESSAGE_INVALID also if the frames do not
  // fit together or into the memory. Do not call it again after an error.
  absl::StatusOr<std::optional<SyncMessage>> Read(absl::string_view request);
  // The number of frames since the latest Sync.
  uint64_t frames() const { return sync_.frames; }

 private:
  struct PartialSync {
    uint64_t frames = 0;
    uint64_t versions = 0;  // As its frames announce them.
    std::vector<KeyedVersion> entries;
    uint64_t memory_bytes = 0;  // Of the entries; at most memory_bytes_max_.
    std::string part;           // Incomplete.
    std::string unknown_value;  // As in Dialect.
  };

  absl::Status Add(const SyncFrame& frame);

  const uint64_t memory_bytes_max_;
  PartialSync sync_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_CODEC_SYNC_FRAMES_H_
