// Keeps an open store usable after another program has deleted, moved, replaced or emptied its files.
//
// RocksDB opens and creates files by their paths, and rejects all further writes once that fails. So this
// file system holds a descriptor of the directory, and one of each file of the store.
//
// | the store                  | existing files            | new files                                        |
// | is intact                  | are opened by their paths | are created by their paths                       |
// | has moved with its folder  | are opened by descriptors | go into that folder, so the store stays whole    |
// | has lost or changed a file | the same; none is deleted | have no name; without a folder, they take memory |
//
// A store never returns to an earlier row. In the last two, no file of another store is touched, and
// the logs keep some room ahead of them, because a commit that meets a full disk would end the process.
//
// Thread-safe.
#ifndef LAMPPOST_SERVICES_STORAGE_STORE_FILES_H_
#define LAMPPOST_SERVICES_STORAGE_STORE_FILES_H_

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <map>
#include <memory>
#include <set>
#include <string>

#include "absl/base/thread_annotations.h"
#include "absl/functional/function_ref.h"
#include "absl/synchronization/mutex.h"
#include "rocksdb/file_system.h"

namespace lamppost::kv {

class StoreFiles : public rocksdb::FileSystemWrapper {
 public:
  // Create it before RocksDB opens the directory. A table beyond descriptors_max is only watched, so it is
  // unreadable after its deletion unless RocksDB has it open.
  StoreFiles(std::string directory, size_t descriptors_max);
  ~StoreFiles() override;

  // Looks at all files.
  void Check();
  // The same, unless another thread is using the directory, whose disk may be stuck.
  void CheckUnlessBusy();
  // As of the latest check, or the latest file that RocksDB has opened. Does not block.
  bool is_intact() const { return condition_ == Condition::kIntact; }
  // Returns a path that leads to the store's directory even after its deletion, as long as this object lives.
  std::string LastingPath() const;
  // The size of the files that were created since the store ceased to be intact.
  uint64_t LaterBytes() const;
  // Call it before a compaction creates this file. That fails unless the store is intact, because a
  // compaction could fill the memory.
  void NoteCompactionOutput(const std::string& path);

  const char* Name() const override { return "StoreFiles"; }
  rocksdb::IOStatus NewWritableFile(const std::string& path, const rocksdb::FileOptions& options,
                                    std::unique_ptr<rocksdb::FSWritableFile>* file,
                                    rocksdb::IODebugContext* debug) override;
  rocksdb::IOStatus NewRandomAccessFile(const std::string& path, const rocksdb::FileOptions& options,
                                        std::unique_ptr<rocksdb::FSRandomAccessFile>* file,
                                        rocksdb::IODebugContext* debug) override;
  rocksdb::IOStatus DeleteFile(const std::string& path, const rocksdb::IOOptions& options,
                               rocksdb::IODebugContext* debug) override;
  rocksdb::IOStatus RenameFile(const std::string& from, const std::string& to,
                               const rocksdb::IOOptions& options, rocksdb::IODebugContext* debug) override;

 private:
  enum class Condition { kIntact, kMoved, kBroken };  // The rows of the table.
  struct File {
    int fd = -1;
    bool is_later = false;   // See LaterBytes.
    std::string start = {};  // Of a log or a MANIFEST: its first bytes, as far as they have been seen.
  };
  using Opener = absl::FunctionRef<rocksdb::IOStatus(const std::string& path)>;

  // These two return false with errno.
  bool Hold(const std::string& name, int flags) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  bool Create(const std::string& name) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  // Returns the file's descriptor, which the caller must close, or -1.
  int Release(const std::string& name) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  rocksdb::IOStatus Open(const std::string& name, Opener open) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void InspectDirectory() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void InspectFile(const std::string& name) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void InspectAll() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void ReserveRoomForLogs() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  std::string PathInFolder(const std::string& name) const;
  std::string PathToOpen(const std::string& name) const ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);

  const std::string directory_;
  const int directory_fd_;
  const size_t descriptors_max_;
  mutable absl::Mutex mutex_;
  std::atomic<Condition> condition_{Condition::kIntact};       // Changes under the mutex.
  std::map<std::string, File> files_ ABSL_GUARDED_BY(mutex_);  // By name.
  size_t descriptors_ ABSL_GUARDED_BY(mutex_) = 0;
  std::set<std::string> compaction_outputs_ ABSL_GUARDED_BY(mutex_);  // Names that are not created yet.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_STORAGE_STORE_FILES_H_
