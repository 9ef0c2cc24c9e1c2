// Large records of the local request store, each in a file of its own. In RocksDB, every start would replay
// them from the log, and compactions would copy them again and again.
//
// The caller numbers the files, and keeps their checksums. Temporary errors are UNAVAILABLE
// (REQUEST_STORE_UNAVAILABLE). Not thread-safe.
#ifndef LAMPPOST_SERVICES_RPC_STORAGE_RECORD_FILES_H_
#define LAMPPOST_SERVICES_RPC_STORAGE_RECORD_FILES_H_

#include <cstdint>
#include <memory>
#include <string>
#include <utility>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"

namespace lamppost::rpc {

class RecordFiles {
 public:
  struct File {
    uint64_t number = 0;
    uint64_t checksum = 0;
  };

  // Creates the directory if it is missing. Errors as for kv::PrepareDataDirectory.
  static absl::StatusOr<std::unique_ptr<RecordFiles>> Open(const std::string& directory);
  ~RecordFiles();
  RecordFiles(const RecordFiles&) = delete;
  RecordFiles& operator=(const RecordFiles&) = delete;

  // Replaces any file with this number. The file is durable after the next Sync. RESOURCE_EXHAUSTED
  // (REQUEST_STORE_FULL): the disk is full.
  absl::StatusOr<File> Write(uint64_t number, absl::string_view bytes);
  // DATA_LOSS (DATA_CORRUPT): the file is missing or damaged.
  absl::StatusOr<std::string> Read(const File& file) const;
  // Ignores errors. The removal is durable after the next Sync.
  void Remove(uint64_t number);
  // An error is permanent: INTERNAL (STORAGE_FAILED).
  absl::Status Sync();

 private:
  RecordFiles(std::string directory, int fd) : directory_(std::move(directory)), fd_(fd) {}
  std::string PathOf(uint64_t number) const;

  const std::string directory_;
  const int fd_;  // Of the directory. Stays open, so that a lack of descriptors cannot fail a commit.
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_STORAGE_RECORD_FILES_H_
