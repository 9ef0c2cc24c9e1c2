// Changes of Space::kIndex on top of a reader, which sees them together with its own entries.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_INDEX_OVERLAY_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_INDEX_OVERLAY_H_

#include <cstddef>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <utility>

#include "services/storage/storage.h"

namespace lamppost::kv {

// Reads REQUIRE Space::kIndex. A change invalidates all cursors.
class IndexOverlay : public StoreReader {
 public:
  // The base must outlive the overlay, and may change only between WriteTo and the next read. Null: it is
  // empty.
  explicit IndexOverlay(const StoreReader* base) : base_(base) {}

  absl::StatusOr<std::optional<std::string>> Get(Space space, absl::string_view key) const override;
  std::unique_ptr<Cursor> Scan(Space space, absl::string_view start, absl::string_view end) const override;
  std::unique_ptr<Cursor> ScanReverse(Space space, absl::string_view start,
                                      absl::string_view end) const override;

  // is_new: the key is known to be absent, so that a removal before the next batch leaves no trace.
  void Put(std::string key, std::string value, bool is_new = false);
  void Remove(std::string key);
  // Moves all changes into the batch, in the order of their keys.
  void WriteTo(WriteBatch* batch);

  // Returns the number of removals that cursors have passed since the last call.
  size_t TakeSkips() const { return std::exchange(skips_, 0); }

 private:
  struct Change {
    std::optional<std::string> value;  // Unset: removed.
    bool is_new = false;               // The base lacks the key.
  };

  const StoreReader* const base_;
  std::map<std::string, Change, std::less<>> changes_;
  mutable size_t skips_ = 0;
  // A change of an element reads the same entry of the base up to three times in a row.
  mutable std::optional<std::pair<std::string, std::optional<std::string>>> last_read_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_INDEX_OVERLAY_H_
