// A RocksDB memtable for many writes and point reads in random order and few scans. Compared with RocksDB's
// default, it halves the processor time of a bulk write.
//
// RocksDB's skip list keeps entries sorted at all times. Each insert follows some twenty pointers to uncached
// memory. This memtable inserts into a hash table with one or two cache misses and sorts on demand, so most
// writes are sorted only once, when the memtable is flushed. RocksDB's own hash memtables copy the whole
// table for each scan, and its vector memtable does so for each read.
//
// The keys of each first byte are sorted separately, so a scan of the log or an index does not sort the data.
#ifndef LAMPPOST_SERVICES_STORAGE_HASH_MEMTABLE_H_
#define LAMPPOST_SERVICES_STORAGE_HASH_MEMTABLE_H_

#include <cstddef>
#include <memory>
#include <vector>

#include "rocksdb/memtablerep.h"
#include "rocksdb/slice.h"

namespace lamppost::kv {

// Use it as Options::memtable_factory, without a prefix extractor and with allow_concurrent_memtable_write
// off: one thread inserts while any number of threads read. memtable_bytes: Options::write_buffer_size, which
// determines the size of the hash tables.
std::shared_ptr<rocksdb::MemTableRepFactory> NewHashMemTableFactory(size_t memtable_bytes);

// Sorts a growing set of entries incrementally: new entries are sorted into a run of their own, and runs of
// similar length are merged, as in an LSM tree. Each entry is compared O(log n) times, and there are O(log n)
// runs.

// RocksDB appends the sequence number and type to each key.
constexpr size_t kTagBytes = 8;

// An entry is a length-prefixed internal key, followed by the value. It must outlive this object, its copies
// and iterators. No two are equal. A copy of this object is a view that later additions do not change. Not
// thread-safe, but copies are independent.
class SortedRuns {
 public:
  using KeyComparator = rocksdb::MemTableRep::KeyComparator;

  // The comparator must outlive this object, its copies and iterators.
  explicit SortedRuns(const KeyComparator& comparator) : comparator_(&comparator) {}

  // The entries may be in any order.
  void Add(std::vector<const char*> entries);

  class Iterator;

 private:
  using Run = std::vector<const char*>;

  bool Less(const char* a, const char* b) const { return (*comparator_)(a, b) < 0; }

  const KeyComparator* comparator_;
  std::vector<std::shared_ptr<const Run>> runs_;  // Each is at least twice as long as the next.
};

// Iterates over all runs in order, with the semantics of RocksDB's iterators.
class SortedRuns::Iterator : public rocksdb::MemTableRep::Iterator {
 public:
  explicit Iterator(SortedRuns view);

  bool Valid() const override { return current_ != nullptr; }
  const char* key() const override { return current_; }
  void Next() override;
  void Prev() override;
  void Seek(const rocksdb::Slice& internal_key, const char* memtable_key) override;
  void SeekForPrev(const rocksdb::Slice& internal_key, const char* memtable_key) override;
  void SeekToFirst() override;
  void SeekToLast() override;

 private:
  void FindCurrent();

  const SortedRuns view_;
  // For each run, the first entry that is not before the current one.
  std::vector<size_t> positions_;
  size_t current_run_ = 0;
  const char* current_ = nullptr;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_STORAGE_HASH_MEMTABLE_H_
