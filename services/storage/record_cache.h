// Keeps recently used values of a store in a hash table, so that most reads do not need RocksDB.
//
// RocksDB's own row cache holds only what its tables have. A read still passes the memtables and the filters,
// and a compaction invalidates the rows. This cache follows the commits instead. It numbers them, and a
// reader names the *moment* that it sees, which is the number of the latest complete commit.
//
// Beyond the size limit, entries go that were not used since the previous eviction (second chance, or CLOCK:
// F. Corbato, "A Paging Experiment with the Multics System", 1968).
//
// Reads are thread-safe; only one thread at a time may commit.
#ifndef LAMPPOST_SERVICES_STORAGE_RECORD_CACHE_H_
#define LAMPPOST_SERVICES_STORAGE_RECORD_CACHE_H_

#include <atomic>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/strings/string_view.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

class RecordCache {
 public:
  explicit RecordCache(uint64_t bytes_max);
  ~RecordCache();

  // Call it before the store is read, or before its snapshot is taken.
  uint64_t moment() const { return committed_.load(); }

  // Returns the key's value if it is cached and has not changed since the moment.
  std::optional<std::string> Find(Space space, absl::string_view key, uint64_t moment) const;
  // Makes Find faster for these keys.
  void Prefetch(Space space, absl::Span<const absl::string_view> keys) const;
  // Offers a value that the store has returned.
  void Fill(Space space, absl::string_view key, absl::string_view value, uint64_t moment) const;

  // Call it for each write of a key that the store may keep as an edit, before BeginCommit. If the cache has
  // the stored value, and that value needs only a few edits, passes it to `try_edit`, which returns whether
  // the store will keep one more. So a read of the store applies few edits, and none to a rarely written
  // value.
  void OfferEdit(Space space, absl::string_view key, absl::FunctionRef<bool(absl::string_view)> try_edit);
  // Call the first before the store can show the batch, and the second once it does. After a failed commit,
  // call neither of them again.
  void BeginCommit(const WriteBatch& batch);
  void EndCommit(const WriteBatch& batch);
  // In place of BeginCommit for one key, which EndCommit then need not get.
  void BeginUncachedWrite(Space space, absl::string_view key);

  struct Usage {
    uint64_t bytes = 0;
    uint64_t hits = 0;
    uint64_t misses = 0;  // Values that Fill was offered, so absent keys do not count.
  };
  // Thread-safe.
  Usage usage() const;

 private:
  struct Key;
  class Shard;

  Shard& ShardOf(const Key& key) const;
  std::atomic<uint64_t>& StripeOf(const Key& key) const;

  const uint64_t seed_;  // Random, so that a client cannot choose keys that collide.
  std::vector<std::unique_ptr<Shard>> shards_;
  // For each stripe of the hashes, the latest commit that has begun to write one of its keys.
  const std::unique_ptr<std::atomic<uint64_t>[]> stripes_;
  std::atomic<uint64_t> committed_{0};
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_STORAGE_RECORD_CACHE_H_
