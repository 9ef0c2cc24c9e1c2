// A RocksDB file system that notes when an fsync of the store has last completed.
//
// One write to RocksDB can wait for several fsyncs, some of them on other threads. For example, a full
// memtable waits for the flush of the previous one, which syncs a table, the directory and the MANIFEST. The
// time of the latest fsync tells a disk that is slow from one that is stuck.
//
// Thread-safe.
#ifndef LAMPPOST_SERVICES_STORAGE_FSYNC_WATCH_H_
#define LAMPPOST_SERVICES_STORAGE_FSYNC_WATCH_H_

#include <atomic>
#include <cstdint>
#include <memory>
#include <string>

#include "rocksdb/file_system.h"

namespace lamppost::kv {

// Must outlive the files and directories that it has opened.
class FsyncWatch : public rocksdb::FileSystemWrapper {
 public:
  explicit FsyncWatch(const std::shared_ptr<rocksdb::FileSystem>& target) : FileSystemWrapper(target) {}

  // When the latest fsync of a file or directory has succeeded, by MonotonicMs. 0: never. Does not block.
  uint64_t fsynced_ms() const { return fsynced_ms_; }

  const char* Name() const override { return "FsyncWatch"; }
  rocksdb::IOStatus NewWritableFile(const std::string& path, const rocksdb::FileOptions& options,
                                    std::unique_ptr<rocksdb::FSWritableFile>* file,
                                    rocksdb::IODebugContext* debug) override;
  rocksdb::IOStatus NewDirectory(const std::string& path, const rocksdb::IOOptions& options,
                                 std::unique_ptr<rocksdb::FSDirectory>* directory,
                                 rocksdb::IODebugContext* debug) override;

 private:
  class File;
  class Directory;

  // Returns its argument, which is the result of an fsync.
  rocksdb::IOStatus Note(rocksdb::IOStatus status);

  std::atomic<uint64_t> fsynced_ms_{0};
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_STORAGE_FSYNC_WATCH_H_
