// The integers by which SCAN continues. They mean the same at every node and after a restart.
// They are below 2^53, so that JavaScript can represent them.
//
// SCAN goes through the keys in order, and a key does not fit into an integer. So the cursor has 45 bits of a
// hash of the next key, and a tag of 8 bits that all cursors of one scan share.
//
// | the node                                       | finds the key                                       |
// | has returned the cursor recently               | in its memory                                       |
// | has returned an earlier cursor of the scan     | in the store, shortly behind the key of that cursor |
// | does not know the scan                         | in the store, by reading up to all keys once        |
// | has neither the key nor its tombstone any more | only in its memory; otherwise the scan starts over  |
#ifndef LAMPPOST_SERVICES_KV_REDIS_COMMANDS_SCAN_CURSORS_H_
#define LAMPPOST_SERVICES_KV_REDIS_COMMANDS_SCAN_CURSORS_H_

#include <array>
#include <cstddef>
#include <cstdint>
#include <string>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/container/flat_hash_map.h"
#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/strings/string_view.h"
#include "absl/synchronization/mutex.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/value/databases.h"
#include "services/storage/storage.h"

namespace lamppost::kv::redis {

// The search for the key of one cursor. Not thread-safe.
class CursorSearch {
 public:
  // Reads keys until the search is over, or until `may_continue` returns false. That function gets the size
  // of each record. Errors are the store's.
  absl::Status Continue(const StoreReader& store, absl::FunctionRef<bool(size_t bytes)> may_continue);
  bool IsOver() const { return !key_.empty() || ranges_.empty(); }
  // Empty unless the key was found.
  const std::string& key() const { return key_; }

 private:
  friend class ScanCursors;
  CursorSearch(uint64_t cursor, int database) : cursor_(cursor), database_(database) {}

  bool Accept(absl::string_view key);

  uint64_t cursor_;
  int database_;
  std::vector<KeyRange> ranges_;  // Still to read, the last one first.
  std::string key_;
};

// The cursors that this node has returned. Thread-safe.
class ScanCursors {
 public:
  // A cursor is remembered until at least this many others have been returned.
  static constexpr size_t kRememberedMin = 10'000;
  static constexpr uint64_t kTags = 256;

  // The seed should differ between nodes, because concurrent scans with the same tag search longer.
  explicit ScanCursors(uint64_t seed) : scans_(seed) {}

  // Returns the cursor, above 0, with which the scan of the previous cursor continues at this stored key.
  uint64_t Next(uint64_t previous, int database, const std::string& key);
  // range: contains all stored keys of the database.
  CursorSearch Search(uint64_t cursor, int database, const KeyRange& range) const;

  // The stored key at which RANDOMKEY continues.
  std::string SamplePosition(int database) const;
  void SetSamplePosition(int database, std::string key);

 private:
  using KeysByHash = absl::flat_hash_map<uint64_t, std::string>;

  mutable absl::Mutex mutex_;
  uint64_t scans_ ABSL_GUARDED_BY(mutex_);
  KeysByHash young_ ABSL_GUARDED_BY(mutex_);  // When it is full, it replaces the old one.
  KeysByHash old_ ABSL_GUARDED_BY(mutex_);
  std::array<std::string, kTags> latest_keys_ ABSL_GUARDED_BY(mutex_);  // By tag.
  std::array<std::string, kDatabases> sample_positions_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_COMMANDS_SCAN_CURSORS_H_
