// A library for LD_PRELOAD that lets a test or the benchmark hold, delay and record the fsyncs of a process.
//
// Files in $DISK_FOLDER control it. Each fsync takes these steps in order, and skips those without a file:
//
// | file     | the fsync                                                                 |
// |----------|---------------------------------------------------------------------------|
// | gate     | appends one byte, and waits while another process has the file's flock    |
// | delay_us | sleeps for the time in the file                                           |
// | failure  | fails with EIO                                                            |
// | lengths  | appends the line "INODE LENGTH" instead of waiting for the machine's disk |
#include <fcntl.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <cerrno>
#include <cstdint>
#include <cstdio>
#include <cstdlib>

namespace {

void PassGate(int folder) {
  const int gate = openat(folder, "gate", O_WRONLY | O_APPEND | O_CLOEXEC);
  if (gate < 0) return;
  if (write(gate, ".", 1) != 1 || TEMP_FAILURE_RETRY(flock(gate, LOCK_SH)) != 0) std::abort();
  close(gate);
}

void Delay(int folder) {
  const int file = openat(folder, "delay_us", O_RDONLY | O_CLOEXEC);
  if (file < 0) return;
  char text[16] = {};
  const int delay_us = read(file, text, sizeof(text) - 1) > 0 ? std::atoi(text) : 0;
  close(file);
  if (delay_us > 0) usleep(delay_us);
}

// Returns false if the folder has no file for the lengths.
bool RecordLength(int folder, int fd, const struct stat& file) {
  const int lengths = openat(folder, "lengths", O_WRONLY | O_APPEND | O_CLOEXEC);
  if (lengths < 0) return false;
  char path[32];
  char inode[32];
  std::snprintf(path, sizeof(path), "/proc/self/fd/%d", fd);
  std::snprintf(inode, sizeof(inode), "%ju", uintmax_t{file.st_ino});
  // The link keeps a later file from getting the same inode. It fails for a directory or a deleted file.
  if (linkat(AT_FDCWD, path, folder, inode, AT_SYMLINK_FOLLOW) == 0 || errno == EEXIST) {
    if (dprintf(lengths, "%s %jd\n", inode, intmax_t{file.st_size}) < 0) std::abort();
  }
  close(lengths);
  return true;
}

int Sync(int system_call, int fd) {
  // An fsync covers only the bytes from before its start, although other threads may go on writing.
  struct stat file = {};
  if (fstat(fd, &file) != 0) return -1;
  const char* const path = std::getenv("DISK_FOLDER");
  const int folder = path == nullptr ? -1 : open(path, O_DIRECTORY | O_CLOEXEC);
  if (folder < 0) std::abort();
  PassGate(folder);
  Delay(folder);
  const bool fails = faccessat(folder, "failure", F_OK, 0) == 0;
  const bool is_recorded = !fails && RecordLength(folder, fd, file);
  close(folder);
  if (fails) {
    errno = EIO;
    return -1;
  }
  return is_recorded ? 0 : static_cast<int>(syscall(system_call, fd));
}

}  // namespace

extern "C" int fsync(int fd) {
  return Sync(SYS_fsync, fd);
}

extern "C" int fdatasync(int fd) {
  return Sync(SYS_fdatasync, fd);
}
