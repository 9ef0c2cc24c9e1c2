// The snapshot file: the complete store at one moment, with checksums. docs/internals/on-disk-format.md
// specifies the format.
#ifndef LAMPPOST_SERVICES_KV_SNAPSHOT_SNAPSHOT_FILE_H_
#define LAMPPOST_SERVICES_KV_SNAPSHOT_SNAPSHOT_FILE_H_

#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/core/value/version.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

constexpr absl::string_view kSnapshotMagic = "LAMPSNAP";
constexpr uint64_t kSnapshotFormat = 1;

// The approximate size of a block of records.
constexpr size_t kSnapshotBlockBytes = size_t{128} << 10;
// The maximum size of a frame. Larger than any record, because a block has at least one record. The
// largest record is an entry of the ledger, with the name of a field and two values.
constexpr size_t kSnapshotFrameBytesMax = 4 * kValueBytesMax;

// The node and the moment of a snapshot.
struct SnapshotHeader {
  std::string cluster;
  std::string node_id;
  uint64_t created_unix_ms = 0;  // By the node's wall clock, for people.
  State state;                   // The state of the node at that moment.
  std::string users;             // The node's access file, without comments. Empty: it has no users.
};

// After the magic and the format, the file consists of frames: kind, length, payload and checksum. Each
// checksum is seeded with the previous one, so it covers the whole file up to that point.
enum class SnapshotFrame : char { kHeader = 'H', kBlock = 'B', kFooter = 'F' };

// The size of a frame's kind and length.
constexpr size_t kSnapshotFrameHeadBytes = 9;
constexpr size_t kSnapshotChecksumBytes = 8;

// before: the previous checksum in the file, or 0.
uint64_t SnapshotChecksum(uint64_t before, absl::string_view bytes);

std::string EncodeSnapshotHeader(const SnapshotHeader& header);
// DATA_LOSS (SNAPSHOT_DAMAGED) if the header is malformed; FAILED_PRECONDITION (SNAPSHOT_UNKNOWN_FORMAT) if
// this software cannot read the records.
absl::StatusOr<SnapshotHeader> DecodeSnapshotHeader(absl::string_view bytes);

// Create the errors SNAPSHOT_DAMAGED and SNAPSHOT_UNKNOWN_FORMAT with an explanation.
absl::Status DamagedSnapshot(absl::string_view why);
absl::Status UnknownSnapshot(absl::string_view why);

// Receives the contents of a snapshot. An error stops the reader, which returns it.
class SnapshotSink {
 public:
  virtual ~SnapshotSink() = default;
  virtual absl::Status Begin(const SnapshotHeader& header) = 0;
  // Called in ascending order of the keys.
  virtual absl::Status Add(const std::string& key, const Version& version) = 0;
};

// Reads and verifies a snapshot file piece by piece. Holds one block of records in memory. Pure. Not
// thread-safe.
class SnapshotReader {
 public:
  // The sink must outlive the reader.
  explicit SnapshotReader(SnapshotSink* sink) : sink_(sink) {}

  // Takes the next bytes of the file, in pieces of any size. DATA_LOSS (SNAPSHOT_DAMAGED) with the position,
  // FAILED_PRECONDITION (SNAPSHOT_UNKNOWN_FORMAT), or the sink's error. Do not call it again after an error.
  absl::Status Read(absl::string_view bytes);
  // Call it at the end of the file. DATA_LOSS (SNAPSHOT_DAMAGED) if the snapshot is incomplete.
  absl::Status Finish() const;

  uint64_t records() const { return records_; }
  // The number of bytes taken so far.
  uint64_t bytes() const { return offset_ + buffer_.size(); }

 private:
  enum class Part { kMagic, kHeader, kRecords, kEnded };

  // Processes the magic or the first frame if `bytes` contains all of it. Returns its size, otherwise 0.
  absl::StatusOr<size_t> Take(absl::string_view bytes);
  absl::StatusOr<size_t> TakeMagic(absl::string_view bytes);
  absl::Status TakeFrame(SnapshotFrame kind, absl::string_view payload);
  absl::Status TakeHeader(absl::string_view payload);
  absl::Status TakeBlock(absl::string_view payload);
  absl::Status TakeFooter(absl::string_view payload);

  SnapshotSink* const sink_;
  Part part_ = Part::kMagic;
  std::string buffer_;
  uint64_t offset_ = 0;  // Position of the buffer in the file.
  uint64_t checksum_ = 0;
  uint64_t records_ = 0;
  std::string last_key_;
  Hash128 hash_;           // The content hash in the header.
  Dictionary dictionary_;  // From the header.
  RecordDecoder decoder_{&dictionary_};
};

// Encodes a snapshot of a store as a file, piece by piece. Holds one block of records in memory. Not
// thread-safe.
class SnapshotWriter {
 public:
  // The header's state must be from the same moment as the snapshot, so take both between two groups.
  SnapshotWriter(SnapshotHeader header, std::unique_ptr<StoreReader> snapshot);

  // Returns the next bytes of the file, at most bytes_max, or an empty string at the end. DATA_LOSS if
  // the store is damaged.
  absl::StatusOr<std::string> Next(size_t bytes_max);

 private:
  enum class Part { kBeginning, kRecords, kEnded };

  void AppendBeginning();
  absl::Status AppendBlock();
  void AppendFooter();
  void AppendFrame(SnapshotFrame kind, absl::string_view payload);

  const SnapshotHeader header_;
  std::unique_ptr<StoreReader> snapshot_;
  std::unique_ptr<Cursor> cursor_;  // Destroyed before the snapshot that it reads.
  Part part_ = Part::kBeginning;
  std::string buffer_;  // Encoded bytes, of which Next has returned the first returned_.
  size_t returned_ = 0;
  uint64_t checksum_ = 0;
  uint64_t records_ = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SNAPSHOT_SNAPSHOT_FILE_H_
