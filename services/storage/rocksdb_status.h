// Converts RocksDB's errors to those of Lamppost.
#ifndef LAMPPOST_SERVICES_STORAGE_ROCKSDB_STATUS_H_
#define LAMPPOST_SERVICES_STORAGE_ROCKSDB_STATUS_H_

#include "absl/status/status.h"
#include "absl/strings/string_view.h"
#include "rocksdb/status.h"

namespace lamppost::kv {

// Translates an error of RocksDB to DATA_LOSS (DATA_CORRUPT), RESOURCE_EXHAUSTED (DISK_FULL),
// FAILED_PRECONDITION (DATA_DIR_IN_USE, or DATA_DIR_UNSUPPORTED for a newer format), UNAVAILABLE
// (STORAGE_FAILED) for I/O errors and all others. The message names the directory.
absl::Status FromRocksDb(const rocksdb::Status& status, absl::string_view directory);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_STORAGE_ROCKSDB_STATUS_H_
