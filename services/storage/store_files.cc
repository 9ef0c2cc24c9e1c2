#include "services/storage/store_files.h"

#include <fcntl.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <filesystem>
#include <system_error>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/strip.h"

namespace lamppost::kv {
namespace {

constexpr mode_t kStoreFileMode = 0644;  // As in RocksDB.

std::string LastPartOf(const std::string& path) {
  return path.substr(path.rfind('/') + 1);
}

std::string PathOfDescriptor(int fd) {
  return absl::StrCat("/proc/self/fd/", fd);
}

// Whether the next start needs a file with this name.
bool IsNeededForStart(absl::string_view name) {
  if (name == "CURRENT") return true;
  const bool has_number = absl::ConsumePrefix(&name, "MANIFEST-") || absl::ConsumeSuffix(&name, ".sst") ||
                          absl::ConsumeSuffix(&name, ".log");
  return has_number && !name.empty() && std::ranges::all_of(name, absl::ascii_isdigit);
}

// Whether the path leads nowhere, or to another file than the descriptor, which may be -1. An error of the
// disk proves neither.
bool LeadsElsewhere(int folder_fd, const std::string& path, int fd) {
  struct stat found {};
  struct stat held {};
  if (fstatat(folder_fd, path.c_str(), &found, 0) != 0) return errno == ENOENT || errno == ENOTDIR;
  return fd >= 0 && fstat(fd, &held) == 0 && (found.st_dev != held.st_dev || found.st_ino != held.st_ino);
}

bool IsTableName(absl::string_view name) {
  return absl::EndsWith(name, ".sst");
}

// Suppose that a log is emptied. RocksDB's next write restores its size, but leaves zeros at its start.
bool HasAnotherStart(int fd, std::string* start) {
  constexpr size_t kStartBytes = 16;
  char bytes[kStartBytes];
  const ssize_t size = pread(fd, bytes, sizeof bytes, 0);
  if (size < 0) return false;
  const std::string earlier = std::exchange(*start, std::string(bytes, static_cast<size_t>(size)));
  return !absl::StartsWith(*start, earlier);
}

void CloseIfOpen(int fd) {
  if (fd >= 0) close(fd);
}

}  // namespace

StoreFiles::StoreFiles(std::string directory, size_t descriptors_max)
    : FileSystemWrapper(rocksdb::FileSystem::Default()),
      directory_(std::move(directory)),
      directory_fd_(open(directory_.c_str(), O_PATH | O_DIRECTORY | O_CLOEXEC)),
      descriptors_max_(descriptors_max) {
  absl::MutexLock lock(&mutex_);
  std::error_code error;
  for (std::filesystem::directory_iterator it(directory_, error), end; it != end; it.increment(error)) {
    const std::string name = it->path().filename();
    if (IsNeededForStart(name)) Hold(name, 0);
  }
}

StoreFiles::~StoreFiles() {
  for (const auto& [name, file] : files_) CloseIfOpen(file.fd);
  CloseIfOpen(directory_fd_);
}

bool StoreFiles::Hold(const std::string& name, int flags) {
  CloseIfOpen(Release(name));
  int fd = openat(directory_fd_, name.c_str(), flags | O_RDONLY | O_NONBLOCK | O_CLOEXEC, kStoreFileMode);
  if (fd < 0) return false;
  if (descriptors_ >= descriptors_max_ && is_intact() && IsTableName(name)) close(std::exchange(fd, -1));
  if (fd >= 0) ++descriptors_;
  files_[name] = {fd, !is_intact()};
  return true;
}

bool StoreFiles::Create(const std::string& name) {
  if (condition_ != Condition::kBroken) {
    if (Hold(name, O_CREAT)) return true;
    if (errno != ENOENT) return false;
    condition_ = Condition::kBroken;
  }
  CloseIfOpen(Release(name));
  int fd = openat(directory_fd_, ".", O_TMPFILE | O_RDWR | O_CLOEXEC, kStoreFileMode);
  if (fd < 0) fd = memfd_create(name.c_str(), MFD_CLOEXEC);
  if (fd < 0) return false;
  ++descriptors_;
  files_[name] = {fd, true};
  return true;
}

int StoreFiles::Release(const std::string& name) {
  const auto entry = files_.extract(name);
  if (entry.empty() || entry.mapped().fd < 0) return -1;
  --descriptors_;
  return entry.mapped().fd;
}

void StoreFiles::InspectDirectory() {
  if (is_intact() && LeadsElsewhere(AT_FDCWD, directory_, directory_fd_)) condition_ = Condition::kMoved;
}

void StoreFiles::InspectFile(const std::string& name) {
  const auto file = files_.find(name);
  if (condition_ == Condition::kBroken || file == files_.end() || !IsNeededForStart(name)) return;
  // A changed table is damage, which its checksums reveal.
  if (LeadsElsewhere(directory_fd_, name, file->second.fd) ||
      (!IsTableName(name) && HasAnotherStart(file->second.fd, &file->second.start)))
    condition_ = Condition::kBroken;
}

void StoreFiles::InspectAll() {
  InspectDirectory();
  for (const auto& [name, file] : files_) InspectFile(name);
  if (!is_intact()) ReserveRoomForLogs();
}

// The node stops storing writes once it notices a full disk. This room lasts until then, and for its own
// small records afterwards.
void StoreFiles::ReserveRoomForLogs() {
  constexpr off_t kRoomBytes = off_t{8} << 20;
  for (const auto& [name, file] : files_) {
    struct stat info {};
    if (!absl::EndsWith(name, ".log") || fstat(file.fd, &info) != 0) continue;
    const int fd = open(PathOfDescriptor(file.fd).c_str(), O_WRONLY | O_CLOEXEC);
    [[maybe_unused]] const int result = fallocate(fd, FALLOC_FL_KEEP_SIZE, info.st_size, kRoomBytes);
    CloseIfOpen(fd);
  }
}

std::string StoreFiles::LastingPath() const {
  const std::string path = PathOfDescriptor(directory_fd_);
  return access(path.c_str(), F_OK) == 0 ? path : directory_;
}

void StoreFiles::Check() {
  absl::MutexLock lock(&mutex_);
  InspectAll();
}

void StoreFiles::CheckUnlessBusy() {
  if (!mutex_.TryLock()) return;
  InspectAll();
  mutex_.Unlock();
}

uint64_t StoreFiles::LaterBytes() const {
  absl::MutexLock lock(&mutex_);
  uint64_t bytes = 0;
  for (const auto& [name, file] : files_) {
    struct stat info {};
    if (file.is_later && fstat(file.fd, &info) == 0) bytes += static_cast<uint64_t>(info.st_size);
  }
  return bytes;
}

void StoreFiles::NoteCompactionOutput(const std::string& path) {
  absl::MutexLock lock(&mutex_);
  compaction_outputs_.insert(LastPartOf(path));
}

std::string StoreFiles::PathInFolder(const std::string& name) const {
  return absl::StrCat(is_intact() ? directory_ : PathOfDescriptor(directory_fd_), "/", name);
}

std::string StoreFiles::PathToOpen(const std::string& name) const {
  const auto file = files_.find(name);
  const bool is_held = file != files_.end() && file->second.fd >= 0;
  return is_held && !is_intact() ? PathOfDescriptor(file->second.fd) : PathInFolder(name);
}

// The file can vanish at any moment, so only an inspection afterwards proves that its path has led to it.
rocksdb::IOStatus StoreFiles::Open(const std::string& name, Opener open) {
  const rocksdb::IOStatus status = open(PathToOpen(name));
  if (!is_intact()) return status;
  InspectDirectory();
  InspectFile(name);
  return is_intact() ? status : open(PathToOpen(name));
}

// If the file cannot be held, such as on a full disk, RocksDB meets the same error and reports it.
rocksdb::IOStatus StoreFiles::NewWritableFile(const std::string& path, const rocksdb::FileOptions& options,
                                              std::unique_ptr<rocksdb::FSWritableFile>* file,
                                              rocksdb::IODebugContext* debug) {
  const std::string name = LastPartOf(path);
  absl::MutexLock lock(&mutex_);
  InspectAll();
  if (compaction_outputs_.erase(name) > 0 && !is_intact())
    return rocksdb::IOStatus::IOError(path, "files of the store were deleted");
  if (!Create(name) && !is_intact())
    return rocksdb::IOStatus::IOError(path, std::generic_category().message(errno));
  return Open(
      name, [&](const std::string& found) { return target()->NewWritableFile(found, options, file, debug); });
}

rocksdb::IOStatus StoreFiles::NewRandomAccessFile(const std::string& path,
                                                  const rocksdb::FileOptions& options,
                                                  std::unique_ptr<rocksdb::FSRandomAccessFile>* file,
                                                  rocksdb::IODebugContext* debug) {
  absl::MutexLock lock(&mutex_);
  return Open(LastPartOf(path), [&](const std::string& found) {
    return target()->NewRandomAccessFile(found, options, file, debug);
  });
}

// The last descriptor frees the blocks of the file, which can take long. So it closes without the lock.
rocksdb::IOStatus StoreFiles::DeleteFile(const std::string& path, const rocksdb::IOOptions& options,
                                         rocksdb::IODebugContext* debug) {
  const std::string name = LastPartOf(path);
  absl::ReleasableMutexLock lock(&mutex_);
  InspectAll();
  const int fd = Release(name);
  const rocksdb::IOStatus status = condition_ == Condition::kBroken
                                       ? rocksdb::IOStatus::OK()
                                       : target()->DeleteFile(PathInFolder(name), options, debug);
  lock.Release();
  CloseIfOpen(fd);
  return status;
}

rocksdb::IOStatus StoreFiles::RenameFile(const std::string& from, const std::string& to,
                                         const rocksdb::IOOptions& options, rocksdb::IODebugContext* debug) {
  const std::string old_name = LastPartOf(from);
  const std::string new_name = LastPartOf(to);
  absl::MutexLock lock(&mutex_);
  InspectAll();
  if (condition_ != Condition::kBroken) {
    const rocksdb::IOStatus status =
        target()->RenameFile(PathInFolder(old_name), PathInFolder(new_name), options, debug);
    if (!status.ok()) return status;
  }
  CloseIfOpen(Release(new_name));
  if (auto entry = files_.extract(old_name)) {
    entry.key() = new_name;
    files_.insert(std::move(entry));
  }
  return rocksdb::IOStatus::OK();
}

}  // namespace lamppost::kv
