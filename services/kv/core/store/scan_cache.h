// Keeps the parts of Space::kIndex in memory that were scanned recently, for the one reader that also writes
// the space.
//
// Opening a cursor of the store costs as much as the rest of a pop, and a queue scans the same end again and
// again. A *window* is a complete copy of a range of keys. A scan that begins in a window needs the store
// only beyond it, and then extends the window by some entries. The windows take at most about 2 MiB.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_SCAN_CACHE_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_SCAN_CACHE_H_

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/types/span.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

// Reads REQUIRE Space::kIndex.
class ScanCache : public StoreReader {
 public:
  // The store must outlive the cache.
  explicit ScanCache(const StoreReader* store) : store_(store) {}

  absl::StatusOr<std::optional<std::string>> Get(Space space, absl::string_view key) const override {
    return store_->Get(space, key);
  }
  std::unique_ptr<Cursor> Scan(Space space, absl::string_view start, absl::string_view end) const override;
  std::unique_ptr<Cursor> ScanReverse(Space space, absl::string_view start,
                                      absl::string_view end) const override;

  // Call it with all changes of the space, and commit them before the next scan. Invalidates all cursors.
  // REQUIRES: the keys ascend.
  void Apply(absl::Span<const WriteBatch::Operation> changes);

 private:
  struct Window;
  class WindowCursor;

  // Returns a window that contains the key or ends at it. A new one is empty.
  std::shared_ptr<Window> WindowAt(absl::string_view key) const;

  const StoreReader* const store_;
  mutable std::vector<std::shared_ptr<Window>> windows_;  // The most recently used one is first.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_SCAN_CACHE_H_
