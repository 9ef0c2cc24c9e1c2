#include "services/rpc/storage/record_files.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>
#include <xxhash.h>

#include <cerrno>
#include <system_error>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/host.h"
#include "services/common/reasons.h"
#include "services/rpc/core/request_store.h"
#include "services/storage/data_directory.h"

namespace lamppost::rpc {
namespace {

std::string DescribeFailure(absl::string_view verb, const std::string& path, int error) {
  return absl::StrCat("cannot ", verb, " ", path, ": ", std::generic_category().message(error));
}

absl::Status TemporaryFailure(absl::string_view verb, const std::string& path, int error) {
  const std::string message = DescribeFailure(verb, path, error);
  if (error == ENOSPC || error == EDQUOT) return StoreIsFull(message);
  return MakeError(absl::StatusCode::kUnavailable, reasons::kRequestStoreUnavailable, message);
}

absl::Status PermanentFailure(absl::string_view verb, const std::string& path, int error) {
  return MakeError(absl::StatusCode::kInternal, reasons::kStorageFailed, DescribeFailure(verb, path, error));
}

// Returns 0 or an error number.
int WriteAndSync(int fd, absl::string_view bytes) {
  return WriteAll(fd, bytes) && fdatasync(fd) == 0 ? 0 : errno;
}

// Returns 0 or an error number.
int ReadToEnd(int fd, std::string* bytes) {
  struct stat file {};
  if (fstat(fd, &file) != 0) return errno;
  bytes->resize(static_cast<size_t>(file.st_size));
  for (size_t done = 0; done < bytes->size();) {
    const ssize_t count = read(fd, bytes->data() + done, bytes->size() - done);
    if (count <= 0) return count == 0 ? EIO : errno;
    done += static_cast<size_t>(count);
  }
  return 0;
}

}  // namespace

absl::StatusOr<std::unique_ptr<RecordFiles>> RecordFiles::Open(const std::string& directory) {
  const absl::StatusOr<std::string> path = kv::PrepareDataDirectory(directory);
  if (!path.ok()) return path.status();
  const int fd = open(path->c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
  if (fd < 0) return PermanentFailure("open", *path, errno);
  std::unique_ptr<RecordFiles> files(new RecordFiles(*path, fd));
  // Makes the name of the directory durable.
  const int parent = openat(fd, "..", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
  const int error = parent >= 0 && fsync(parent) == 0 ? 0 : errno;
  if (parent >= 0) close(parent);
  if (error != 0) return PermanentFailure("create", *path, error);
  return files;
}

RecordFiles::~RecordFiles() {
  close(fd_);
}

std::string RecordFiles::PathOf(uint64_t number) const {
  return absl::StrCat(directory_, "/", number, ".json");
}

absl::StatusOr<RecordFiles::File> RecordFiles::Write(uint64_t number, absl::string_view bytes) {
  const std::string path = PathOf(number);
  const int fd = open(path.c_str(), O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
  if (fd < 0) return TemporaryFailure("create", path, errno);
  const int error = WriteAndSync(fd, bytes);
  close(fd);
  if (error == 0) return File{number, XXH3_64bits(bytes.data(), bytes.size())};
  Remove(number);
  return TemporaryFailure("write", path, error);
}

absl::StatusOr<std::string> RecordFiles::Read(const File& file) const {
  const std::string path = PathOf(file.number);
  std::string bytes;
  const int fd = open(path.c_str(), O_RDONLY | O_CLOEXEC);
  const int error = fd < 0 ? errno : ReadToEnd(fd, &bytes);
  if (fd >= 0) close(fd);
  // Any other error concerns only this file. Retries would not end it, and would hold up other calls.
  if (error == EMFILE || error == ENFILE || error == ENOMEM || error == EINTR)
    return TemporaryFailure("read", path, error);
  if (error == 0 && XXH3_64bits(bytes.data(), bytes.size()) == file.checksum) return bytes;
  return MakeError(absl::StatusCode::kDataLoss, reasons::kDataCorrupt,
                   error == 0 || error == ENOENT
                       ? absl::StrCat("the stored outcome in ", path, " is missing or corrupt")
                       : DescribeFailure("read the stored outcome in", path, error));
}

void RecordFiles::Remove(uint64_t number) {
  unlink(PathOf(number).c_str());
}

absl::Status RecordFiles::Sync() {
  return fsync(fd_) == 0 ? absl::OkStatus() : PermanentFailure("sync", directory_, errno);
}

}  // namespace lamppost::rpc
