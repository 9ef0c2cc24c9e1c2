// The interface of the stores that both services use. One contract suite (storage_test.cc) runs over every
// implementation.
#ifndef LAMPPOST_SERVICES_STORAGE_STORAGE_H_
#define LAMPPOST_SERVICES_STORAGE_STORAGE_H_

#include <cstddef>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "absl/types/span.h"

namespace lamppost::kv {

// The store as the replicator sees it: ordered spaces of keys and values. The replicator reads directly and
// hands out its writes as batches, which its driver commits.
//
// Reads are thread-safe.

// The spaces of the store. Each is ordered bytewise by key. The letters are part of the on-disk format
// (docs/internals/on-disk-format.md).
enum class Space : char {
  kMeta = 'm',        // Format version, identity and state of the node.
  kData = 'd',        // key -> version.
  kLog = 'l',         // The keys of recent writes, by origin and counter.
  kRequests = 'r',    // Recent request ids and their results.
  kTombstones = 't',  // Lists of the tombstones in kData, by counter.
  kExpiries = 'e',    // (node id of the origin, time, key) of the versions in kData that expire.
  kIndex = 'i',       // The live elements of the collections in kData, and their counts.
};

// Iterates over a range in order. Does not see writes made after it was opened. Not thread-safe. Must not
// outlive its store or snapshot.
class Cursor {
 public:
  virtual ~Cursor() = default;
  // False at the end and after an error; check status().
  virtual bool Valid() const = 0;
  virtual void Next() = 0;
  // Valid until Next.
  virtual absl::string_view key() const = 0;
  virtual absl::string_view value() const = 0;
  // DATA_LOSS if the store is damaged.
  virtual absl::Status status() const = 0;
};

// Temporary space on the store's disk, for numbered blocks. Not thread-safe.
class Scratch {
 public:
  virtual ~Scratch() = default;
  // Returns the number of the new block, or nothing if there is no room for it.
  virtual std::optional<size_t> Append(absl::string_view block) = 0;
  // UNAVAILABLE if the disk fails; damaged data is never returned.
  virtual absl::StatusOr<std::string> Read(size_t number) const = 0;
};

class StoreReader {
 public:
  virtual ~StoreReader() = default;
  // Returns the value of the key, or nothing. DATA_LOSS if the value is damaged; damaged data is never
  // returned.
  virtual absl::StatusOr<std::optional<std::string>> Get(Space space, absl::string_view key) const = 0;
  // Reads several keys, which may be faster than one Get each. Calls `on_read` with a key's index and its
  // value or nothing, in any order. Skips damaged keys, and further ones once it has read about bytes_max.
  using OnRead = absl::FunctionRef<void(size_t index, std::optional<std::string> value)>;
  virtual void GetMany(Space space, absl::Span<const absl::string_view> keys, size_t bytes_max,
                       OnRead on_read) const {
    for (size_t i = 0, bytes = 0; i < keys.size() && bytes <= bytes_max; ++i) {
      absl::StatusOr<std::optional<std::string>> value = Get(space, keys[i]);
      if (!value.ok()) continue;
      bytes += *value ? (*value)->size() : 0;
      on_read(i, *std::move(value));
    }
  }
  // Returns the keys in [start, end) in ascending order. An empty end is no bound.
  virtual std::unique_ptr<Cursor> Scan(Space space, absl::string_view start, absl::string_view end) const = 0;
  // As Scan, in descending order.
  virtual std::unique_ptr<Cursor> ScanReverse(Space space, absl::string_view start,
                                              absl::string_view end) const = 0;
  // Returns null if there is no such space.
  virtual std::unique_ptr<Scratch> NewScratch() const { return nullptr; }
};

class Store : public StoreReader {
 public:
  // Returns a view of the present moment that later writes do not change. Must not outlive the store.
  virtual std::unique_ptr<StoreReader> Snapshot() const = 0;
  // Returns the same data for a thread that must not wait. A read that would need the disk fails with
  // ABORTED, and sets *needs_disk. Null: no read waits. Must not outlive the store or the flag; not
  // thread-safe.
  virtual std::unique_ptr<Store> WithoutDisk(bool* needs_disk) const { return nullptr; }
};

// Whether a batch may put a key of the space only while it is absent, and remove it only while it is present.
// A store may then discard a put together with the removal that follows it.
inline bool IsPutOnce(Space space) {
  return space == Space::kLog || space == Space::kTombstones || space == Space::kExpiries;
}

// Writes that take effect atomically and in order. See IsPutOnce.
class WriteBatch {
 public:
  struct Operation {
    Space space;
    std::string key;
    std::optional<std::string> value;  // Nothing: remove the key.
  };

  void Put(Space space, std::string key, std::string value) {
    bytes_ += key.size() + value.size();
    operations_.push_back({space, std::move(key), std::move(value)});
  }
  void Remove(Space space, std::string key) {
    bytes_ += key.size();
    operations_.push_back({space, std::move(key), std::nullopt});
  }
  // Makes room for this many further operations.
  void Reserve(size_t count) { operations_.reserve(operations_.size() + count + kUsualOperations); }
  // Tells the store that no client has asked for these values, so they need not displace others in a cache.
  void MarkCold() { is_cold_ = true; }
  void Clear() {
    is_cold_ = false;
    operations_.clear();
    bytes_ = 0;
  }

  // Afterwards, empty() and bytes() still describe the whole batch.
  std::vector<Operation> TakeOperations() { return std::exchange(operations_, {}); }

  bool empty() const { return operations_.empty() && bytes_ == 0; }
  bool is_cold() const { return is_cold_; }
  // The size of all keys and values.
  size_t bytes() const { return bytes_; }
  const std::vector<Operation>& operations() const { return operations_; }

 private:
  static constexpr size_t kUsualOperations = 8;  // Such as the state.

  std::vector<Operation> operations_;
  size_t bytes_ = 0;
  bool is_cold_ = false;
};

// When a committed batch reaches stable storage.
enum class Durability {
  kSync,      // When Commit returns, together with all earlier batches.
  kInterval,  // At the next Fsync. Until then it survives a crash of the process, but not of the machine.
};

class Storage : public Store {
 public:
  // Applies the batch atomically. Readers see it only once it is as durable as requested.
  //
  // After an error, the batch may or may not be there at the next start, and the store rejects further writes
  // (FAILED_PRECONDITION) until the process restarts. RESOURCE_EXHAUSTED: the disk is full. DATA_LOSS: the
  // store is damaged. Otherwise UNAVAILABLE. One thread at a time.
  virtual absl::Status Commit(const WriteBatch& batch, Durability durability) = 0;
  // As Commit, but may take the operations out of a large batch, to free their memory early.
  virtual absl::Status Consume(WriteBatch* batch, Durability durability) {
    return Commit(*batch, durability);
  }

  // Makes all committed batches durable. Errors as for Commit. Thread-safe, also together with Commit.
  virtual absl::Status Fsync() = 0;

  // Declares that the store is not an older copy: no other node has a write of this node that is missing
  // here. From now on, the store records this for the next process if it can. Call this function on the
  // committing thread.
  virtual void MarkLatest() {}
  // Takes that back until the next MarkLatest, because writes are about to leave before their commit.
  virtual void UnmarkLatest() {}
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_STORAGE_STORAGE_H_
