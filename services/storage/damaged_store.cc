#include "services/storage/damaged_store.h"

#include <fcntl.h>
#include <unistd.h>
#include <xxhash.h>

#include <algorithm>
#include <cstring>
#include <filesystem>
#include <map>
#include <optional>
#include <utility>
#include <vector>

#include "absl/container/flat_hash_map.h"
#include "absl/strings/str_cat.h"
#include "rocksdb/wal_filter.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/storage/coding.h"
#include "services/storage/data_directory.h"
#include "services/storage/record_edit.h"
#include "third_party/compat/rocksdb.h"

namespace lamppost::kv {
namespace {

namespace fs = std::filesystem;

// The parts of RocksDB's formats that a RocksDbStorage writes. Numbers are varints or little-endian.
//
//   table = {(block | size lz4_of_block) compression:1 checksum:4} filters index footer
//   block = {shared_key_bytes other_key_bytes value_bytes other_key value} {restart:4} restarts:4
//   key   = user_key type:1 sequence:7
//   batch = sequence:8 count:4 {type:1 user_key:string value:string?}
constexpr size_t kEntriesPerRestart = 16;
constexpr size_t kBlockTrailerBytes = 5;
constexpr size_t kTableBlockBytesMax = size_t{128} << 20;
constexpr uint8_t kPutType = 1;
constexpr uint8_t kEditType =
    2;  // Only in Space::kIndex, which is never visited. The other types are removals.

struct RawEntry {
  std::string key;  // Begins with the letter of its space.
  uint64_t sequence;
  std::optional<absl::string_view> value;
};
using RawVisitor = absl::FunctionRef<void(const RawEntry&)>;

// The bounds of unreadable entries, all inclusive. By default, any entry.
struct Gap {
  std::string first_key;
  std::string last_key = "\xff";
  uint64_t last_sequence = UINT64_MAX;
  bool repeats_other_files = false;  // Its table is not in the MANIFEST, whose own damage has another gap.
};

// Returns the uncompressed block, or any other bytes if `in` begins with none. The safe functions of LZ4 need
// the compressed size, which only the table's index has.
std::string TakeLz4(Decoder* in) {
  const auto take_length = [in](size_t length) {
    for (size_t more = length == 15 ? 255 : 0; more == 255; length += more) more = in->Byte();
    return length;
  };
  const uint64_t size = in->Varint();
  std::string out;
  while (in->ok() && size <= kTableBlockBytesMax) {
    const uint8_t token = in->Byte();
    absl::StrAppend(&out, in->Take(take_length(token >> 4)));
    if (out.size() >= size) break;
    const size_t distance = ReadLittleEndian(in->Take(2));
    if (distance == 0 || distance > out.size()) return "";
    for (size_t n = take_length(token & 15) + 4; n > 0 && out.size() < size; --n)
      out.push_back(out[out.size() - distance]);
  }
  return out;
}

// Returns no entry unless `in` begins with a block. The first restart is 0, and no entry begins like that.
std::vector<RawEntry> TakeEntries(Decoder* in) {
  std::vector<RawEntry> entries;
  std::string key;
  while (ReadLittleEndian(in->rest().substr(0, 4)) != 0) {
    const uint64_t shared_bytes = in->Varint();
    const uint64_t other_bytes = in->Varint();
    const uint64_t value_bytes = in->Varint();
    if (shared_bytes > (entries.size() % kEntriesPerRestart == 0 ? 0 : key.size())) return {};
    key.resize(shared_bytes);
    absl::StrAppend(&key, in->Take(other_bytes));
    const absl::string_view value = in->Take(value_bytes);
    if (key.size() <= 8) return {};
    const uint64_t tag = ReadLittleEndian(key.substr(key.size() - 8));
    entries.push_back({key.substr(0, key.size() - 8), tag >> 8, value});
    if ((tag & 0xff) != kPutType) entries.back().value.reset();
  }
  const size_t restarts = (entries.size() + kEntriesPerRestart - 1) / kEntriesPerRestart;
  in->Take(4 * restarts);
  if (ReadLittleEndian(in->Take(4)) != restarts) entries.clear();
  return entries;
}

// If the bytes begin with an intact block, visits its entries and returns its size. Otherwise returns 0.
size_t VisitBlock(absl::string_view bytes, RawVisitor visit) {
  Decoder in(bytes);
  const bool is_compressed = bytes[0] != 0;  // The first key of a block shares 0 bytes.
  const std::string uncompressed = is_compressed ? TakeLz4(&in) : "";
  Decoder inner(uncompressed);
  const std::vector<RawEntry> entries = TakeEntries(is_compressed ? &inner : &in);
  if (entries.empty()) return 0;
  const size_t size = bytes.size() - in.rest().size();
  const uint32_t checksum =
      static_cast<uint32_t>(XXH3_64bits(bytes.data(), size)) ^ (in.Byte() * 0x6b9083d9u);
  if (ReadLittleEndian(in.Take(4)) != checksum || !in.ok()) return 0;
  for (const RawEntry& entry : entries) visit(entry);
  return size + kBlockTrailerBytes;
}

// Behind damage, tries each position as the start of a block. `unread`: the bounds of the table.
void VisitTable(absl::string_view bytes, Gap unread, RawVisitor visit, std::vector<Gap>* gaps) {
  bool has_skipped = false;
  while (!bytes.empty() && unread.first_key <= unread.last_key) {
    const size_t size = VisitBlock(bytes, [&](const RawEntry& entry) {
      if (std::exchange(has_skipped, false))
        gaps->push_back({unread.first_key, entry.key, unread.last_sequence, unread.repeats_other_files});
      unread.first_key = entry.key + '\0';
      visit(entry);
    });
    has_skipped |= size == 0;
    bytes.remove_prefix(std::max<size_t>(size, 1));
  }
  if (unread.first_key <= unread.last_key) gaps->push_back(std::move(unread));
}

void VisitLog(absl::string_view bytes, RawVisitor visit, std::vector<Gap>* gaps) {
  bool has_skipped = false;
  const auto visit_batch = [&](absl::string_view batch) {
    if (batch.empty()) {
      if (!std::exchange(has_skipped, true)) gaps->emplace_back();
      return;
    }
    Decoder in(batch);
    uint64_t sequence = ReadLittleEndian(in.Take(8));
    if (std::exchange(has_skipped, false)) gaps->back().last_sequence = sequence - 1;
    for (in.Take(4); !in.rest().empty(); ++sequence) {
      const uint8_t type = in.Byte();
      const RawEntry entry{in.String(), sequence,
                           type == kPutType ? std::optional(in.StringView()) : std::nullopt};
      if (type == kEditType) in.StringView();
      if (in.ok()) visit(entry);
    }
  };
  CheckLogContent(bytes, "", visit_batch).IgnoreError();
}

absl::Status CannotRead(const fs::path& path, absl::string_view why) {
  return InvalidInput(reasons::kFileUnreadable, absl::StrCat("cannot read ", path.string(), ": ", why));
}

// A missing file is empty. Pages that the disk cannot read keep a byte that begins neither block nor record.
absl::StatusOr<std::string> ReadPages(const fs::path& path) {
  constexpr size_t kPageBytes = 4096;
  const int fd = open(path.c_str(), O_RDONLY | O_CLOEXEC);
  if (fd < 0 && errno == ENOENT) return "";
  if (fd < 0) return CannotRead(path, std::strerror(errno));
  std::string bytes(std::max<off_t>(lseek(fd, 0, SEEK_END), 0), '\xff');
  for (size_t at = 0; at < bytes.size(); at += kPageBytes)
    (void)!pread(fd, &bytes[at], std::min(kPageBytes, bytes.size() - at), static_cast<off_t>(at));
  close(fd);
  return bytes;
}

uint64_t NumberOf(const fs::path& file) {
  return std::strtoull(file.stem().c_str(), nullptr, 10);
}

// Returns the logs and the tables, including missing tables, with their bounds as far as the MANIFEST has
// them.
absl::StatusOr<std::map<fs::path, Gap>> ListStoreFiles(const fs::path& directory, std::vector<Gap>* gaps) {
  rocksdb::Options options;
  options.merge_operator = NewEditOperator();
  options.paranoid_checks = false;
  options.wal_recovery_mode = rocksdb::WALRecoveryMode::kSkipAnyCorruptedRecords;
  const std::unique_ptr<rocksdb::DB> db = OpenRocksDbReadOnly(options, directory);
  std::vector<rocksdb::LiveFileMetaData> tables;
  if (db != nullptr) db->GetLiveFilesMetaData(&tables);
  std::map<fs::path, Gap> files;
  uint64_t last_number = 0;
  for (const rocksdb::LiveFileMetaData& table : tables) {
    files[directory / table.relative_filename] = {table.smallestkey, table.largestkey, table.largest_seqno};
    last_number = std::max(last_number, table.file_number);
  }
  const LogPosition end = LogEnd::Read(directory, LogEnd::kAcknowledged);
  bool has_log = false;  // The latest one, in its full length.
  std::error_code error;
  for (fs::directory_iterator it(directory, error); it != fs::directory_iterator(); it.increment(error)) {
    const fs::path& path = it->path();
    if (NumberOf(path) == 0) continue;
    // Earlier unlisted tables were replaced. Later ones repeat other files, unless the MANIFEST is damaged.
    const bool is_later = path.extension() == ".sst" && NumberOf(path) > last_number;
    if (is_later || path.extension() == ".log") files[path].last_sequence = 0;
    if (is_later) files[path].repeats_other_files = true;
    if (path.extension() != ".log" || NumberOf(path) < end.log_number) continue;
    has_log |= NumberOf(path) > end.log_number || fs::file_size(path, error) >= end.bytes;
  }
  if (error) return CannotRead(directory, error.message());
  if (db == nullptr || !has_log) gaps->emplace_back();
  return files;
}

absl::Status VisitFiles(const std::map<fs::path, Gap>& files, RawVisitor visit, std::vector<Gap>* gaps,
                        Pace* pace) {
  for (const auto& [path, bounds] : files) {
    const absl::StatusOr<std::string> bytes = ReadPages(path);
    if (!bytes.ok()) return bytes.status();
    if (!pace->Take(bytes->size())) return absl::CancelledError("stopped");
    path.extension() == ".log" ? VisitLog(*bytes, visit, gaps) : VisitTable(*bytes, bounds, visit, gaps);
  }
  return absl::OkStatus();
}

// Removes the files that have no key within these inclusive bounds.
void KeepFilesWith(absl::string_view first_key, absl::string_view last_key, std::map<fs::path, Gap>* files) {
  std::erase_if(*files, [&](const auto& file) {
    return file.second.last_key < first_key || last_key < file.second.first_key;
  });
}

void AppendGapsOf(char space, const std::vector<Gap>& gaps, std::vector<UnreadableKeys>* unreadable) {
  const std::string start(1, space);
  const std::string end(1, static_cast<char>(space + 1));
  for (const Gap& gap : gaps) {
    if (gap.last_key < start || gap.first_key >= end || gap.repeats_other_files) continue;
    unreadable->push_back({std::max(gap.first_key, start).substr(1),
                           gap.last_key < end ? std::make_optional(gap.last_key.substr(1)) : std::nullopt});
  }
}

// Finds the first sequence number of the write-ahead logs, and replays nothing.
struct LogStart : rocksdb::WalFilter {
  WalProcessingOption LogRecordFound(unsigned long long, const std::string&, const rocksdb::WriteBatch& batch,
                                     rocksdb::WriteBatch*, bool*) override {
    sequence = std::min(sequence, ReadLittleEndian(absl::string_view(batch.Data()).substr(0, 8)));
    return WalProcessingOption::kStopReplay;
  }
  const char* Name() const override { return "LogStart"; }

  uint64_t sequence = UINT64_MAX;
};

}  // namespace

// RocksDB deletes a log only after the MANIFEST lists its table. So no table has a write that is later than
// all listed ones and earlier than the logs. A gap alone proves nothing, because a flush can drop its last
// writes.
bool HasTruncatedManifest(const std::string& directory) {
  LogStart log;
  rocksdb::Options options;
  options.merge_operator = NewEditOperator();
  options.wal_filter = &log;
  options.max_open_files = 20;
  const std::unique_ptr<rocksdb::DB> db = OpenRocksDbReadOnly(options, directory);
  if (db == nullptr) return false;
  const uint64_t listed = db->GetLatestSequenceNumber();
  std::vector<rocksdb::LiveFileMetaData> tables;
  db->GetLiveFilesMetaData(&tables);
  bool is_truncated = false;
  std::error_code error;
  for (fs::directory_iterator it(directory, error); it != fs::directory_iterator(); it.increment(error)) {
    const auto is_it = [&](const auto& table) { return table.file_number == NumberOf(*it); };
    if (it->path().extension() != ".sst" || std::any_of(tables.begin(), tables.end(), is_it)) continue;
    const std::string bytes = ReadPages(*it).value_or("");
    if (bytes.empty()) continue;
    VisitBlock(bytes, [&](const RawEntry& entry) {  // A compaction can reset sequence numbers to 0.
      is_truncated |= (entry.sequence > listed || listed == 0) && entry.sequence < log.sequence;
    });
  }
  return is_truncated;
}

// Reads the files three times: for the wanted keys, for their latest sequence numbers, and for their values.
absl::Status ReadDamagedSpace(const std::string& directory, Space space,
                              absl::FunctionRef<bool(absl::string_view key, absl::string_view value)> wants,
                              absl::FunctionRef<void(const ReadableEntry&)> visit, Pace* pace,
                              std::vector<UnreadableKeys>* unreadable) {
  std::vector<Gap> gaps;
  absl::StatusOr<std::map<fs::path, Gap>> files = ListStoreFiles(directory, &gaps);
  if (!files.ok()) return files.status();
  const char letter = static_cast<char>(space);
  KeepFilesWith(std::string(1, letter), std::string(1, static_cast<char>(letter + 1)), &*files);
  absl::flat_hash_map<std::string, uint64_t> latest;  // Sequence numbers of the keys that are still to visit.
  const auto find_wanted = [&](const RawEntry& entry) {
    if (entry.key[0] == letter && entry.value && wants(absl::string_view(entry.key).substr(1), *entry.value))
      latest.try_emplace(entry.key, 0);
  };
  absl::Status status = VisitFiles(*files, find_wanted, &gaps, pace);
  if (unreadable != nullptr) AppendGapsOf(letter, gaps, unreadable);
  if (!status.ok() || latest.empty()) return status;

  const auto [first, last] = std::minmax_element(latest.begin(), latest.end());
  KeepFilesWith(first->first, last->first, &*files);
  const auto find_latest = [&](const RawEntry& entry) {
    if (const auto it = latest.find(entry.key); it != latest.end())
      it->second = std::max(it->second, entry.sequence);
  };
  const auto visit_latest = [&](const RawEntry& entry) {
    const auto it = latest.find(entry.key);
    if (it == latest.end() || it->second != entry.sequence || !entry.value) return;
    latest.erase(it);
    const bool may_be_outdated = std::any_of(gaps.begin(), gaps.end(), [&](const Gap& gap) {
      return entry.sequence < gap.last_sequence && gap.first_key <= entry.key && entry.key <= gap.last_key;
    });
    visit({space, absl::string_view(entry.key).substr(1), *entry.value, may_be_outdated});
  };
  std::vector<Gap> same_gaps;
  status = VisitFiles(*files, find_latest, &same_gaps, pace);
  return status.ok() ? VisitFiles(*files, visit_latest, &same_gaps, pace) : status;
}

absl::Status ReadDamagedStore(const std::string& directory,
                              absl::FunctionRef<void(const ReadableEntry&)> visit,
                              std::vector<UnreadableKeys>* unreadable) {
  std::vector<Gap> gaps;
  const absl::StatusOr<std::map<fs::path, Gap>> files = ListStoreFiles(directory, &gaps);
  if (files.ok() && files->empty()) return CannotRead(directory, "it contains no store");
  Pace pace(0);
  const auto wants = [](absl::string_view, absl::string_view) { return true; };
  const absl::Status status = ReadDamagedSpace(directory, Space::kMeta, wants, visit, &pace);
  return status.ok() ? ReadDamagedSpace(directory, Space::kData, wants, visit, &pace, unreadable) : status;
}

}  // namespace lamppost::kv
