// Reads all intact blocks of a RocksDbStorage's files.
//
// RocksDB itself reads no block of a table whose index or footer is lost, and stops at the first damage.
#ifndef LAMPPOST_SERVICES_STORAGE_DAMAGED_STORE_H_
#define LAMPPOST_SERVICES_STORAGE_DAMAGED_STORE_H_

#include <optional>
#include <string>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/strings/string_view.h"
#include "services/storage/storage.h"
#include "services/storage/table_check.h"

namespace lamppost::kv {

// The latest readable value of a key. The views are valid during the visit.
struct ReadableEntry {
  Space space;
  absl::string_view key;
  absl::string_view value;
  bool may_be_outdated;  // An unreadable part of the store may hold a later value or a removal.
};

// The bounds of keys that may be in an unreadable part, both inclusive.
struct UnreadableKeys {
  std::string first;
  std::optional<std::string> last;  // Unset: no bound.
};

// Visits the keys of Space::kMeta, and then those of Space::kData, each once and in no particular order.
// Changes no file. Holds all keys and one file in memory. No process may write to the directory.
// INVALID_ARGUMENT (FILE_UNREADABLE): the directory has no store, or a file cannot be opened. Appends the
// gaps in Space::kData to `unreadable`, unless it is null.
absl::Status ReadDamagedStore(const std::string& directory,
                              absl::FunctionRef<void(const ReadableEntry&)> visit,
                              std::vector<UnreadableKeys>* unreadable = nullptr);

// As ReadDamagedStore, but only for the keys of one space that have had a value that `wants` accepts. Holds
// only these keys in memory. A directory without a store has no keys. CANCELLED: the pace was stopped.
absl::Status ReadDamagedSpace(const std::string& directory, Space space,
                              absl::FunctionRef<bool(absl::string_view key, absl::string_view value)> wants,
                              absl::FunctionRef<void(const ReadableEntry&)> visit, Pace* pace,
                              std::vector<UnreadableKeys>* unreadable = nullptr);

// Whether the MANIFEST lacks tables whose writes are in no log. RocksDB would open the store, and delete
// them.
bool HasTruncatedManifest(const std::string& directory);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_STORAGE_DAMAGED_STORE_H_
