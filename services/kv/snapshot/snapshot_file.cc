#include "services/kv/snapshot/snapshot_file.h"

#include <xxhash.h>

#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/limits.h"
#include "services/storage/coding.h"
#include "services/storage/storage.h"

namespace lamppost::kv {
namespace {

// The store's format that has last changed the records or the state. A snapshot has no index.
constexpr uint32_t kRecordFormat = 12;
static_assert(kFormatVersion == 12, "a new format of the store may need a new kRecordFormat");

}  // namespace

absl::Status DamagedSnapshot(absl::string_view why) {
  return MakeError(absl::StatusCode::kDataLoss, reasons::kSnapshotDamaged,
                   absl::StrCat("the snapshot is corrupt: ", why));
}

absl::Status UnknownSnapshot(absl::string_view why) {
  return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kSnapshotUnknownFormat, why);
}

uint64_t SnapshotChecksum(uint64_t before, absl::string_view bytes) {
  return XXH3_64bits_withSeed(bytes.data(), bytes.size(), before);
}

std::string EncodeSnapshotHeader(const SnapshotHeader& header) {
  std::string out;
  PutVarint(kRecordFormat, &out);
  PutString(header.cluster, &out);
  PutString(header.node_id, &out);
  PutVarint(header.created_unix_ms, &out);
  PutString(EncodeState(header.state), &out);
  if (!header.users.empty()) PutString(header.users, &out);
  return out;
}

absl::StatusOr<SnapshotHeader> DecodeSnapshotHeader(absl::string_view bytes) {
  Decoder decoder(bytes);
  const uint64_t format = decoder.Varint();
  if (decoder.ok() && format != kRecordFormat) {
    return UnknownSnapshot(absl::StrCat("the snapshot's records have format ", format,
                                        ", but this software reads ", kRecordFormat));
  }
  SnapshotHeader header;
  header.cluster = decoder.String();
  header.node_id = decoder.String();
  header.created_unix_ms = decoder.Varint();
  absl::StatusOr<State> state = DecodeState(decoder.String());
  if (!decoder.Done()) header.users = decoder.String();
  if (!decoder.Done() || !state.ok() || !CheckCluster(header.cluster).ok() ||
      !CheckNodeId(header.node_id).ok()) {
    return DamagedSnapshot("its header cannot be read");
  }
  header.state = *std::move(state);
  return header;
}

absl::Status SnapshotReader::Read(absl::string_view bytes) {
  buffer_.append(bytes.data(), bytes.size());
  size_t taken = 0;
  while (taken < buffer_.size()) {
    absl::StatusOr<size_t> more = Take(absl::string_view(buffer_).substr(taken));
    if (!more.ok()) return more.status();
    if (*more == 0) break;
    taken += *more;
    offset_ += *more;
  }
  buffer_.erase(0, taken);
  return absl::OkStatus();
}

absl::Status SnapshotReader::Finish() const {
  if (part_ == Part::kEnded) return absl::OkStatus();
  if (bytes() == 0) return DamagedSnapshot("it is empty");
  return DamagedSnapshot(absl::StrCat("it was truncated after ", bytes(), " bytes"));
}

absl::StatusOr<size_t> SnapshotReader::TakeMagic(absl::string_view bytes) {
  if (!absl::StartsWith(bytes.substr(0, kSnapshotMagic.size()), kSnapshotMagic.substr(0, bytes.size()))) {
    return DamagedSnapshot("it is not a snapshot file");
  }
  const size_t size = kSnapshotMagic.size() + sizeof(uint64_t);
  if (bytes.size() < size) return 0;
  const absl::string_view head = bytes.substr(0, size);
  const uint64_t format = Decoder(head.substr(kSnapshotMagic.size())).BigEndian64();
  if (format != kSnapshotFormat) {
    return UnknownSnapshot(
        absl::StrCat("the snapshot has format ", format, ", but this software reads ", kSnapshotFormat));
  }
  checksum_ = SnapshotChecksum(0, head);
  part_ = Part::kHeader;
  return size;
}

absl::StatusOr<size_t> SnapshotReader::Take(absl::string_view bytes) {
  if (part_ == Part::kMagic) return TakeMagic(bytes);
  if (part_ == Part::kEnded) {
    return DamagedSnapshot(absl::StrCat("it has extra data after its end, from byte ", offset_));
  }
  if (bytes.size() < kSnapshotFrameHeadBytes) return 0;
  const uint64_t payload_size = Decoder(bytes.substr(1)).BigEndian64();
  if (payload_size > kSnapshotFrameBytesMax) {
    return DamagedSnapshot(absl::StrCat("the frame at byte ", offset_, " is too large"));
  }
  const size_t checked_size = kSnapshotFrameHeadBytes + payload_size;
  if (bytes.size() < checked_size + kSnapshotChecksumBytes) return 0;
  const absl::string_view checked = bytes.substr(0, checked_size);
  const uint64_t checksum = SnapshotChecksum(checksum_, checked);
  if (checksum != Decoder(bytes.substr(checked_size)).BigEndian64()) {
    return DamagedSnapshot(
        absl::StrCat("the checksum does not match the ", checked_size, " bytes from byte ", offset_));
  }
  checksum_ = checksum;
  const absl::Status status =
      TakeFrame(static_cast<SnapshotFrame>(checked.front()), checked.substr(kSnapshotFrameHeadBytes));
  if (!status.ok()) return status;
  return checked_size + kSnapshotChecksumBytes;
}

absl::Status SnapshotReader::TakeFrame(SnapshotFrame kind, absl::string_view payload) {
  if (part_ == Part::kHeader && kind == SnapshotFrame::kHeader) return TakeHeader(payload);
  if (part_ == Part::kRecords && kind == SnapshotFrame::kBlock) return TakeBlock(payload);
  if (part_ == Part::kRecords && kind == SnapshotFrame::kFooter) return TakeFooter(payload);
  return DamagedSnapshot(absl::StrCat("the frame at byte ", offset_, " does not belong there"));
}

absl::Status SnapshotReader::TakeHeader(absl::string_view payload) {
  absl::StatusOr<SnapshotHeader> header = DecodeSnapshotHeader(payload);
  if (!header.ok()) return header.status();
  part_ = Part::kRecords;
  hash_ = header->state.StoredHash().Total();
  dictionary_ = header->state.dictionary;
  return sink_->Begin(*header);
}

absl::Status SnapshotReader::TakeBlock(absl::string_view payload) {
  Decoder decoder(payload);
  while (!decoder.rest().empty()) {
    const std::string key = decoder.String();
    absl::StatusOr<Version> version = decoder_.Decode(decoder.StringView());
    if (!decoder.ok() || !version.ok()) {
      return DamagedSnapshot(absl::StrCat("a record cannot be read, in the block at byte ", offset_));
    }
    if (key.empty() || IsKeyTooLong(OwnerOf(key)) || key <= last_key_) {
      return DamagedSnapshot(absl::StrCat("its keys are not in order, in the block at byte ", offset_));
    }
    if ((IsElementKey(key) && !CheckStoredKey(key).ok()) || !IsValidVersionOf(key, *version))
      return DamagedSnapshot(absl::StrCat("a record does not fit its key, in the block at byte ", offset_));
    if (absl::Status status = sink_->Add(key, *version); !status.ok()) return status;
    last_key_ = key;
    ++records_;
  }
  return absl::OkStatus();
}

absl::Status SnapshotReader::TakeFooter(absl::string_view payload) {
  Decoder decoder(payload);
  const uint64_t records = decoder.Varint();
  Hash128 hash;
  hash.high = decoder.BigEndian64();
  hash.low = decoder.BigEndian64();
  if (!decoder.Done()) return DamagedSnapshot("its footer cannot be read");
  if (records != records_) {
    return DamagedSnapshot(absl::StrCat("it contains ", records_, " records, but should contain ", records));
  }
  if (hash != hash_) return DamagedSnapshot("its header and footer do not match");
  part_ = Part::kEnded;
  return absl::OkStatus();
}

SnapshotWriter::SnapshotWriter(SnapshotHeader header, std::unique_ptr<StoreReader> snapshot)
    : header_(std::move(header)), snapshot_(std::move(snapshot)) {}

absl::StatusOr<std::string> SnapshotWriter::Next(size_t bytes_max) {
  while (returned_ == buffer_.size() && part_ != Part::kEnded) {
    buffer_.clear();
    returned_ = 0;
    if (part_ == Part::kBeginning) {
      AppendBeginning();
      part_ = Part::kRecords;
      continue;
    }
    if (cursor_ == nullptr) cursor_ = snapshot_->Scan(Space::kData, "", "");
    if (absl::Status status = AppendBlock(); !status.ok()) return status;
  }
  std::string next = buffer_.substr(returned_, bytes_max);
  returned_ += next.size();
  return next;
}

void SnapshotWriter::AppendBeginning() {
  buffer_ = std::string(kSnapshotMagic);
  PutBigEndian64(kSnapshotFormat, &buffer_);
  checksum_ = SnapshotChecksum(0, buffer_);
  AppendFrame(SnapshotFrame::kHeader, EncodeSnapshotHeader(header_));
}

absl::Status SnapshotWriter::AppendBlock() {
  std::string block;
  for (; cursor_->Valid() && block.size() < kSnapshotBlockBytes; cursor_->Next()) {
    const absl::StatusOr<RecordView> record = ParseRecord(cursor_->value());
    if (!record.ok()) return record.status();
    PutString(cursor_->key(), &block);
    PutString(WithoutRequestAndArrival(*record), &block);
    ++records_;
  }
  if (absl::Status status = cursor_->status(); !status.ok()) return status;
  if (!block.empty()) AppendFrame(SnapshotFrame::kBlock, block);
  if (cursor_->Valid()) return absl::OkStatus();
  AppendFooter();
  part_ = Part::kEnded;
  cursor_.reset();
  snapshot_.reset();  // Allows the store to delete old versions.
  return absl::OkStatus();
}

void SnapshotWriter::AppendFooter() {
  std::string footer;
  PutVarint(records_, &footer);
  const Hash128 hash = header_.state.StoredHash().Total();
  PutBigEndian64(hash.high, &footer);
  PutBigEndian64(hash.low, &footer);
  AppendFrame(SnapshotFrame::kFooter, footer);
}

void SnapshotWriter::AppendFrame(SnapshotFrame kind, absl::string_view payload) {
  const size_t start = buffer_.size();
  buffer_.push_back(static_cast<char>(kind));
  PutBigEndian64(payload.size(), &buffer_);
  buffer_.append(payload.data(), payload.size());
  checksum_ = SnapshotChecksum(checksum_, absl::string_view(buffer_).substr(start));
  PutBigEndian64(checksum_, &buffer_);
}

}  // namespace lamppost::kv
