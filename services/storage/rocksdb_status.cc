#include "services/storage/rocksdb_status.h"

#include <string>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/reasons.h"

namespace lamppost::kv {
namespace {

// RocksDB reports a held lock as an I/O error. Only the text distinguishes it from other errors.
bool IsLockHeld(const rocksdb::Status& status) {
  if (status.IsBusy()) return true;
  const std::string text = status.ToString();
  return status.IsIOError() && (absl::StrContains(text, "lock hold by current process") ||
                                absl::StrContains(text, "While lock file"));
}

}  // namespace

absl::Status FromRocksDb(const rocksdb::Status& status, absl::string_view directory) {
  if (status.ok()) return absl::OkStatus();
  const std::string cause = status.ToString();
  // If a table is missing, the data is damaged, too.
  if (status.IsCorruption() || status.IsPathNotFound()) {
    return MakeError(absl::StatusCode::kDataLoss, reasons::kDataCorrupt,
                     absl::StrCat("the data in ", directory, " is corrupt: ", cause));
  }
  if (status.IsNoSpace() || status.subcode() == rocksdb::Status::kSpaceLimit) {
    return MakeError(absl::StatusCode::kResourceExhausted, reasons::kDiskFull,
                     absl::StrCat("no disk space left for ", directory, ": ", cause));
  }
  if (IsLockHeld(status)) {
    return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kDataDirInUse,
                     absl::StrCat("another process has the data directory ", directory,
                                  " open; stop that process, or use another --data-dir"));
  }
  if (status.IsNotSupported()) {
    return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kDataDirUnsupported,
                     absl::StrCat("this version cannot read the data in ", directory, ": ", cause));
  }
  return MakeError(absl::StatusCode::kUnavailable, reasons::kStorageFailed,
                   absl::StrCat("cannot access the data in ", directory, ": ", cause));
}

}  // namespace lamppost::kv
