#include "services/storage/fsync_watch.h"

#include <utility>

#include "services/common/host.h"

namespace lamppost::kv {

class FsyncWatch::File : public rocksdb::FSWritableFileOwnerWrapper {
 public:
  File(std::unique_ptr<rocksdb::FSWritableFile> file, FsyncWatch* watch)
      : FSWritableFileOwnerWrapper(std::move(file)), watch_(watch) {}

  rocksdb::IOStatus Sync(const rocksdb::IOOptions& options, rocksdb::IODebugContext* debug) override {
    return watch_->Note(FSWritableFileOwnerWrapper::Sync(options, debug));
  }

 private:
  FsyncWatch* const watch_;
};

class FsyncWatch::Directory : public rocksdb::FSDirectoryWrapper {
 public:
  Directory(std::unique_ptr<rocksdb::FSDirectory> directory, FsyncWatch* watch)
      : FSDirectoryWrapper(std::move(directory)), watch_(watch) {}

  rocksdb::IOStatus FsyncWithDirOptions(const rocksdb::IOOptions& options, rocksdb::IODebugContext* debug,
                                        const rocksdb::DirFsyncOptions& reason) override {
    return watch_->Note(FSDirectoryWrapper::FsyncWithDirOptions(options, debug, reason));
  }

 private:
  FsyncWatch* const watch_;
};

rocksdb::IOStatus FsyncWatch::Note(rocksdb::IOStatus status) {
  if (status.ok()) fsynced_ms_ = MonotonicMs();
  return status;
}

rocksdb::IOStatus FsyncWatch::NewWritableFile(const std::string& path, const rocksdb::FileOptions& options,
                                              std::unique_ptr<rocksdb::FSWritableFile>* file,
                                              rocksdb::IODebugContext* debug) {
  const rocksdb::IOStatus status = target()->NewWritableFile(path, options, file, debug);
  if (status.ok()) *file = std::make_unique<File>(std::move(*file), this);
  return status;
}

rocksdb::IOStatus FsyncWatch::NewDirectory(const std::string& path, const rocksdb::IOOptions& options,
                                           std::unique_ptr<rocksdb::FSDirectory>* directory,
                                           rocksdb::IODebugContext* debug) {
  const rocksdb::IOStatus status = target()->NewDirectory(path, options, directory, debug);
  if (status.ok()) *directory = std::make_unique<Directory>(std::move(*directory), this);
  return status;
}

}  // namespace lamppost::kv
