#include "services/storage/hash_memtable.h"

#include <endian.h>
#include <sys/mman.h>
#include <xxhash.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <iterator>
#include <map>
#include <memory>
#include <new>
#include <optional>
#include <random>
#include <utility>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/numeric/bits.h"
#include "absl/synchronization/mutex.h"
#include "rocksdb/slice.h"

namespace lamppost::kv {
namespace {

// An internal key is a user key and a little-endian tag with the sequence number and type. The greatest tag
// of a user key comes first, so that the latest version does.
uint64_t TagOf(const rocksdb::Slice& internal_key) {
  const auto* bytes = reinterpret_cast<const unsigned char*>(internal_key.data()) + internal_key.size();
  uint64_t tag = 0;
  for (size_t i = 1; i <= kTagBytes; ++i) tag = tag << 8 | bytes[-static_cast<std::ptrdiff_t>(i)];
  return tag;
}

// An entry begins with its internal key, behind the key's length as a varint. rocksdb/memtablerep.h declares
// this format frozen. Its own decoder needs a function that current versions of RocksDB do not export.
rocksdb::Slice InternalKeyOf(const char* entry) {
  size_t bytes = 0;
  for (int shift = 0;; shift += 7) {
    const auto byte = static_cast<uint8_t>(*entry++);
    bytes |= size_t{byte & 0x7fu} << shift;
    if (byte < 0x80) return rocksdb::Slice(entry, bytes);
  }
}

rocksdb::Slice UserKeyOf(const rocksdb::Slice& internal_key) {
  return rocksdb::Slice(internal_key.data(), internal_key.size() - kTagBytes);
}

// The entries are partitioned by the first byte of their keys.
constexpr int kPartitions = 256;
int PartitionOf(const rocksdb::Slice& user_key) {
  return user_key.empty() ? 0 : static_cast<uint8_t>(user_key[0]);
}

// Header of each entry. Entries never move, and only `next` changes.
struct Entry {
  std::atomic<Entry*> next;  // The latest entry of another key in the bucket.
  Entry* older;              // The previous version of the same key.
  Entry* before;             // The entry of the partition that was inserted before this one.
  uint64_t hash;             // Of the user key.

  const char* encoded() const { return reinterpret_cast<const char*>(this + 1); }
};

// Memory for entries. The destructor returns it to the system, so that a flushed memtable takes no memory.
//
// Only one thread allocates.
class EntryMemory {
 public:
  ~EntryMemory() {
    for (const auto& [block, bytes] : blocks_) munmap(block, bytes);
  }

  // Returns memory that is aligned for an Entry.
  char* Allocate(size_t bytes) {
    bytes = (bytes + alignof(Entry) - 1) / alignof(Entry) * alignof(Entry);
    if (bytes > kBlockBytes / 4) {
      AddUsed(bytes);
      return Map(bytes);
    }
    if (bytes > free_bytes_) {
      AddUsed(free_bytes_);  // The rest of the block stays empty.
      free_ = Map(kBlockBytes);
      free_bytes_ = kBlockBytes;
    }
    AddUsed(bytes);
    free_bytes_ -= bytes;
    return std::exchange(free_, free_ + bytes);
  }

  // Thread-safe.
  size_t used_bytes() const { return used_bytes_.load(std::memory_order_relaxed); }

 private:
  static constexpr size_t kBlockBytes = size_t{256} << 10;

  void AddUsed(size_t bytes) { used_bytes_.store(used_bytes() + bytes, std::memory_order_relaxed); }

  // MAP_POPULATE replaces a page fault for every 4 KiB.
  char* Map(size_t bytes) {
    void* const block =
        mmap(nullptr, bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_POPULATE, -1, 0);
    if (block == MAP_FAILED) throw std::bad_alloc();
    blocks_.emplace_back(block, bytes);
    return static_cast<char*>(block);
  }

  std::vector<std::pair<void*, size_t>> blocks_;
  char* free_ = nullptr;  // The unused rest of the latest regular block.
  size_t free_bytes_ = 0;
  std::atomic<size_t> used_bytes_{0};
};

class HashMemTable : public rocksdb::MemTableRep {
 public:
  HashMemTable(const KeyComparator& comparator, rocksdb::Allocator* allocator, size_t buckets, uint64_t seed)
      : MemTableRep(allocator),
        comparator_(comparator),
        mask_(buckets - 1),
        seed_(seed),
        buckets_(new std::atomic<Entry*>[buckets]()) {}

  rocksdb::KeyHandle Allocate(size_t bytes, char** encoded) override {
    char* const memory = memory_.Allocate(sizeof(Entry) + bytes);
    *encoded = memory + sizeof(Entry);
    return memory;
  }

  // A new version of a key replaces the previous one in the bucket's chain. A reader at a replaced entry
  // continues with the entry's `next`, so it sees the chain as it was before the replacement. That suffices,
  // because new entries have higher sequence numbers than any read that has already begun may see.
  void Insert(rocksdb::KeyHandle handle) override {
    auto* const entry = new (handle) Entry;
    const rocksdb::Slice user_key = UserKeyOf(InternalKeyOf(entry->encoded()));
    entry->hash = HashOf(user_key);
    std::atomic<Entry*>* link = &buckets_[entry->hash & mask_];
    std::atomic<Entry*>* const bucket = link;
    Entry* same = link->load(std::memory_order_relaxed);
    while (same != nullptr && !IsOf(*same, entry->hash, user_key)) {
      link = &same->next;
      same = link->load(std::memory_order_relaxed);
    }
    if (same == nullptr) link = bucket;  // A new key goes to the front.
    const std::atomic<Entry*>& rest = same == nullptr ? *bucket : same->next;
    entry->older = same;
    std::atomic<Entry*>& latest = latest_[PartitionOf(user_key)];
    entry->before = latest.load(std::memory_order_relaxed);
    entry->next.store(rest.load(std::memory_order_relaxed), std::memory_order_relaxed);
    link->store(entry, std::memory_order_release);
    latest.store(entry, std::memory_order_release);
    entries_.store(entries_.load(std::memory_order_relaxed) + 1, std::memory_order_relaxed);
  }

  bool Contains(const char* encoded) const override {
    const rocksdb::Slice internal_key = InternalKeyOf(encoded);
    const Entry* entry = FindLatest(UserKeyOf(internal_key));
    while (entry != nullptr && comparator_(entry->encoded(), encoded) != 0) entry = entry->older;
    return entry != nullptr;
  }

  // Includes the memory that sorting will need, because RocksDB does not expect a full memtable to grow.
  size_t ApproximateMemoryUsage() override {
    return memory_.used_bytes() + (mask_ + 1) * sizeof(buckets_[0]) +
           entries_.load(std::memory_order_relaxed) * sizeof(const char*);
  }

  // Returns the entries in order, as RocksDB needs them for scans and for the flush. Later entries may be
  // missing, because the reader may not see their sequence numbers.
  //
  // RocksDB destroys an iterator in an arena without freeing it, and its arena is not public. So each
  // iterator gets a small frame from this class, which is reused after its destruction.
  MemTableRep::Iterator* GetIterator(rocksdb::Arena* arena) override {
    auto iterator = std::make_unique<OrderedIterator>(this);
    if (arena == nullptr) return iterator.release();
    Frame* const frame = TakeFrame();
    return new (static_cast<void*>(frame->place)) FramedIterator({this, frame}, std::move(iterator));
  }

  // The default MemTableRep::Get reads the versions of one key with this iterator. An own Get is impossible,
  // because its argument has no public definition. The header does not say who frees the iterator, and
  // RocksDB 7.8 to 11 never do. So each thread reuses one place, and a delete would free nothing.
  MemTableRep::Iterator* GetDynamicPrefixIterator(rocksdb::Arena* arena) override {
    if (arena != nullptr) return GetIterator(arena);
    alignas(VersionIterator) thread_local char place[sizeof(VersionIterator)];
    return new (static_cast<void*>(place)) VersionIterator(this);
  }

 private:
  // Iterates over the versions of one key, from the requested one to older ones.
  class VersionIterator : public MemTableRep::Iterator {
   public:
    explicit VersionIterator(const HashMemTable* table) : table_(*table) {}

    bool Valid() const override { return entry_ != nullptr; }
    const char* key() const override { return entry_->encoded(); }
    void Next() override { entry_ = entry_->older; }
    void Seek(const rocksdb::Slice& internal_key, const char* /*memtable_key*/) override {
      const uint64_t tag = TagOf(internal_key);
      entry_ = table_.FindLatest(UserKeyOf(internal_key));
      while (entry_ != nullptr && TagOf(InternalKeyOf(entry_->encoded())) > tag) {
        entry_ = entry_->older;
      }
    }

    // Not supported within the versions of one key.
    void Prev() override { entry_ = nullptr; }
    void SeekForPrev(const rocksdb::Slice&, const char*) override { entry_ = nullptr; }
    void SeekToFirst() override { entry_ = nullptr; }
    void SeekToLast() override { entry_ = nullptr; }

    // Uses thread-local memory; see GetDynamicPrefixIterator.
    static void* operator new(size_t, void* place) { return place; }
    static void operator delete(void*) {}
    static void operator delete(void*, void*) {}

   private:
    const HashMemTable& table_;
    const Entry* entry_ = nullptr;
  };

  // Iterates over all entries. Sorts a partition only when it gets there.
  class OrderedIterator : public MemTableRep::Iterator {
   public:
    explicit OrderedIterator(HashMemTable* table) : table_(*table) {}

    bool Valid() const override { return entries_ && entries_->Valid(); }
    const char* key() const override { return entries_->key(); }
    void Next() override {
      entries_->Next();
      SkipForward();
    }
    void Prev() override {
      entries_->Prev();
      SkipBackward();
    }
    void Seek(const rocksdb::Slice& internal_key, const char* memtable_key) override {
      if (Open(PartitionOf(UserKeyOf(internal_key)))) entries_->Seek(internal_key, memtable_key);
      SkipForward();
    }
    void SeekForPrev(const rocksdb::Slice& internal_key, const char* memtable_key) override {
      if (Open(PartitionOf(UserKeyOf(internal_key)))) entries_->SeekForPrev(internal_key, memtable_key);
      SkipBackward();
    }
    void SeekToFirst() override {
      if (Open(0)) entries_->SeekToFirst();
      SkipForward();
    }
    void SeekToLast() override {
      if (Open(kPartitions - 1)) entries_->SeekToLast();
      SkipBackward();
    }

   private:
    // Returns false if the partition is empty.
    bool Open(int partition) {
      if (partition == partition_ && entries_) return true;
      partition_ = partition;
      entries_.reset();
      if (table_.latest_[partition].load(std::memory_order_acquire) == nullptr) return false;
      entries_.emplace(table_.SortedEntries(partition));
      return true;
    }
    void SkipForward() {
      while (!Valid() && partition_ + 1 < kPartitions) {
        if (Open(partition_ + 1)) entries_->SeekToFirst();
      }
    }
    void SkipBackward() {
      while (!Valid() && partition_ > 0) {
        if (Open(partition_ - 1)) entries_->SeekToLast();
      }
    }

    HashMemTable& table_;
    int partition_ = 0;
    std::optional<SortedRuns::Iterator> entries_;  // Of that partition, unless it is empty.
  };

  // The entries of a partition, up to `latest`. Its own lock lets other scans pass a long sort.
  struct Sorted {
    explicit Sorted(const KeyComparator& comparator) : runs(comparator) {}

    absl::Mutex mutex;
    SortedRuns runs ABSL_GUARDED_BY(mutex);
    const Entry* latest ABSL_GUARDED_BY(mutex) = nullptr;
  };

  struct Frame;

  // Returns the frame to the memtable.
  class FrameLease {
   public:
    FrameLease(HashMemTable* table, Frame* frame) : table_(table), frame_(frame) {}
    FrameLease(FrameLease&& other) noexcept
        : table_(other.table_), frame_(std::exchange(other.frame_, nullptr)) {}
    ~FrameLease() {
      if (frame_ != nullptr) table_->ReturnFrame(frame_);
    }

   private:
    HashMemTable* const table_;
    Frame* frame_;
  };

  // Forwards to an iterator on the heap. The lease is the first base class and so destroyed last: when the
  // frame becomes free, this object no longer uses it.
  class FramedIterator : private FrameLease, public MemTableRep::Iterator {
   public:
    FramedIterator(FrameLease lease, std::unique_ptr<MemTableRep::Iterator> framed)
        : FrameLease(std::move(lease)), framed_(std::move(framed)) {}
    bool Valid() const override { return framed_->Valid(); }
    const char* key() const override { return framed_->key(); }
    void Next() override { framed_->Next(); }
    void Prev() override { framed_->Prev(); }
    void Seek(const rocksdb::Slice& internal_key, const char* memtable_key) override {
      framed_->Seek(internal_key, memtable_key);
    }
    void SeekForPrev(const rocksdb::Slice& internal_key, const char* memtable_key) override {
      framed_->SeekForPrev(internal_key, memtable_key);
    }
    void SeekToFirst() override { framed_->SeekToFirst(); }
    void SeekToLast() override { framed_->SeekToLast(); }

   private:
    std::unique_ptr<MemTableRep::Iterator> framed_;
  };
  struct Frame {
    alignas(FramedIterator) char place[sizeof(FramedIterator)];
  };

  uint64_t HashOf(const rocksdb::Slice& user_key) const {
    return XXH3_64bits_withSeed(user_key.data(), user_key.size(), seed_);
  }

  bool IsOf(const Entry& entry, uint64_t hash, const rocksdb::Slice& user_key) const {
    return entry.hash == hash && UserKeyOf(InternalKeyOf(entry.encoded())) == user_key;
  }

  const Entry* FindLatest(const rocksdb::Slice& user_key) const {
    const uint64_t hash = HashOf(user_key);
    const Entry* entry = buckets_[hash & mask_].load(std::memory_order_acquire);
    while (entry != nullptr && !IsOf(*entry, hash, user_key)) {
      entry = entry->next.load(std::memory_order_acquire);
    }
    return entry;
  }

  Sorted& SortedOf(int partition) ABSL_LOCKS_EXCLUDED(mutex_) {
    absl::MutexLock lock(&mutex_);
    return sorted_.try_emplace(partition, comparator_).first->second;
  }

  SortedRuns SortedEntries(int partition) {
    Sorted& sorted = SortedOf(partition);
    absl::MutexLock lock(&sorted.mutex);
    const Entry* const latest = latest_[partition].load(std::memory_order_acquire);
    std::vector<const char*> added;
    for (const Entry* entry = latest; entry != sorted.latest; entry = entry->before)
      added.push_back(entry->encoded());
    sorted.latest = latest;
    sorted.runs.Add(std::move(added));
    return sorted.runs;
  }

  Frame* TakeFrame() ABSL_LOCKS_EXCLUDED(mutex_) {
    absl::MutexLock lock(&mutex_);
    if (free_frames_.empty()) {
      frames_.push_back(std::make_unique<Frame>());
      return frames_.back().get();
    }
    Frame* const frame = free_frames_.back();
    free_frames_.pop_back();
    return frame;
  }

  void ReturnFrame(Frame* frame) ABSL_LOCKS_EXCLUDED(mutex_) {
    absl::MutexLock lock(&mutex_);
    free_frames_.push_back(frame);
  }

  const KeyComparator& comparator_;
  EntryMemory memory_;
  const uint64_t mask_;
  const uint64_t seed_;
  const std::unique_ptr<std::atomic<Entry*>[]> buckets_;
  std::array<std::atomic<Entry*>, kPartitions> latest_ = {};  // The end of each partition's chain of entries.
  std::atomic<size_t> entries_{0};

  absl::Mutex mutex_;
  std::map<int, Sorted> sorted_ ABSL_GUARDED_BY(mutex_);                // By partition.
  std::vector<std::unique_ptr<Frame>> frames_ ABSL_GUARDED_BY(mutex_);  // As many as were in use at once.
  std::vector<Frame*> free_frames_ ABSL_GUARDED_BY(mutex_);
};

class HashMemTableFactory : public rocksdb::MemTableRepFactory {
 public:
  explicit HashMemTableFactory(size_t buckets) : buckets_(buckets) {}

  const char* Name() const override { return "lamppost.HashMemTable"; }

  using MemTableRepFactory::CreateMemTableRep;
  rocksdb::MemTableRep* CreateMemTableRep(const rocksdb::MemTableRep::KeyComparator& comparator,
                                          rocksdb::Allocator* allocator, const rocksdb::SliceTransform*,
                                          rocksdb::Logger*) override {
    return new HashMemTable(comparator, allocator, buckets_, seed_);
  }

 private:
  const size_t buckets_;
  // Random, so that a client cannot fill a single bucket with chosen keys.
  const uint64_t seed_ = std::random_device()();
};

using KeyComparator = SortedRuns::KeyComparator;

// Sorts by the first eight bytes of the keys as numbers, then equal ones by the next eight, and so on: a
// multikey sort (Bentley and Sedgewick, "Fast algorithms for sorting and searching strings", 1997) on words.
// It fetches an entry from memory once per round instead of once per comparison.
class EntrySorter {
 public:
  EntrySorter(const KeyComparator& comparator, std::vector<const char*>* entries)
      : comparator_(comparator), entries_(*entries), words_(entries->size()) {}

  void Sort() { SortRange(0, entries_.size(), 0); }

 private:
  struct Word {
    uint64_t number;
    const char* entry;
  };
  static constexpr size_t kWordBytes = 8;
  static constexpr size_t kFewEntries = 12;  // Too few for another round.
  static constexpr size_t kDepthMax = 256;   // Limits the recursion, because keys can share megabytes.

  // Sorts entries [begin, end), whose user keys share their first `depth` bytes and are not shorter.
  void SortRange(size_t begin, size_t end, size_t depth) {
    if (end - begin <= kFewEntries || depth >= kDepthMax) return SortByComparison(begin, end);
    for (size_t i = begin; i < end; ++i) words_[i] = {WordOf(entries_[i], depth), entries_[i]};
    const auto less = [](const Word& a, const Word& b) { return a.number < b.number; };
    std::sort(words_.begin() + begin, words_.begin() + end, less);
    for (size_t i = begin; i < end; ++i) entries_[i] = words_[i].entry;
    for (size_t same = begin; same < end;) {
      size_t next = same + 1;
      while (next < end && words_[next].number == words_[same].number) ++next;
      if (next - same > 1) SortEqualWords(same, next, depth + kWordBytes);
      same = next;
    }
  }

  // Keys that end here sort before keys that continue with NULs.
  void SortEqualWords(size_t begin, size_t end, size_t depth) {
    const auto ends = [&](const char* entry) { return UserKeyBytes(entry) < depth; };
    const auto middle = std::partition(entries_.begin() + begin, entries_.begin() + end, ends);
    const size_t longer = middle - entries_.begin();
    SortByComparison(begin, longer);
    SortRange(longer, end, depth);
  }

  size_t UserKeyBytes(const char* entry) const { return InternalKeyOf(entry).size() - kTagBytes; }

  // Returns the next bytes of the user key as a number that sorts the same way, padded with NULs.
  uint64_t WordOf(const char* entry, size_t depth) const {
    const rocksdb::Slice key = InternalKeyOf(entry);
    const size_t left = key.size() - kTagBytes - depth;
    uint64_t word = 0;
    std::memcpy(&word, key.data() + depth, std::min(left, kWordBytes));
    return be64toh(word);
  }

  void SortByComparison(size_t begin, size_t end) {
    const auto less = [this](const char* a, const char* b) { return comparator_(a, b) < 0; };
    std::sort(entries_.begin() + begin, entries_.begin() + end, less);
  }

  const KeyComparator& comparator_;
  std::vector<const char*>& entries_;
  std::vector<Word> words_;
};

}  // namespace

std::shared_ptr<rocksdb::MemTableRepFactory> NewHashMemTableFactory(size_t memtable_bytes) {
  // One bucket per 128 bytes, the typical size of an entry of an index.
  constexpr size_t kBytesPerBucket = 128;
  return std::make_shared<HashMemTableFactory>(
      absl::bit_ceil(std::max<size_t>(memtable_bytes / kBytesPerBucket, 64)));
}

void SortedRuns::Add(std::vector<const char*> entries) {
  if (entries.empty()) return;
  const auto less = [this](const char* a, const char* b) { return Less(a, b); };
  EntrySorter(*comparator_, &entries).Sort();
  while (!runs_.empty() && runs_.back()->size() < 2 * entries.size()) {
    const std::shared_ptr<const Run> last = std::move(runs_.back());
    runs_.pop_back();
    Run merged;
    merged.reserve(last->size() + entries.size());
    // Keys that begin with a time or counter arrive nearly in order, so their runs overlap only at the ends.
    const auto overlap = std::lower_bound(last->begin(), last->end(), entries.front(), less);
    merged.assign(last->begin(), overlap);
    std::merge(overlap, last->end(), entries.begin(), entries.end(), std::back_inserter(merged), less);
    entries = std::move(merged);
  }
  runs_.push_back(std::make_shared<const Run>(std::move(entries)));
}

SortedRuns::Iterator::Iterator(SortedRuns view) : view_(std::move(view)), positions_(view_.runs_.size(), 0) {}

// Selects the smallest entry at the positions.
void SortedRuns::Iterator::FindCurrent() {
  current_ = nullptr;
  for (size_t i = 0; i < positions_.size(); ++i) {
    const Run& run = *view_.runs_[i];
    if (positions_[i] == run.size()) continue;
    const char* const entry = run[positions_[i]];
    if (current_ != nullptr && !view_.Less(entry, current_)) continue;
    current_ = entry;
    current_run_ = i;
  }
}

void SortedRuns::Iterator::Next() {
  ++positions_[current_run_];
  FindCurrent();
}

// Selects the greatest entry before the positions. The other positions stay valid, because all entries before
// them precede the selected entry, too.
void SortedRuns::Iterator::Prev() {
  current_ = nullptr;
  for (size_t i = 0; i < positions_.size(); ++i) {
    if (positions_[i] == 0) continue;
    const char* const entry = (*view_.runs_[i])[positions_[i] - 1];
    if (current_ != nullptr && !view_.Less(current_, entry)) continue;
    current_ = entry;
    current_run_ = i;
  }
  if (current_ != nullptr) --positions_[current_run_];
}

void SortedRuns::Iterator::Seek(const rocksdb::Slice& internal_key, const char* /*memtable_key*/) {
  for (size_t i = 0; i < positions_.size(); ++i) {
    const Run& run = *view_.runs_[i];
    const auto before = [this](const char* entry, const rocksdb::Slice& key) {
      return (*view_.comparator_)(entry, key) < 0;
    };
    positions_[i] = std::lower_bound(run.begin(), run.end(), internal_key, before) - run.begin();
  }
  FindCurrent();
}

void SortedRuns::Iterator::SeekForPrev(const rocksdb::Slice& internal_key, const char* memtable_key) {
  Seek(internal_key, memtable_key);
  if (current_ == nullptr || (*view_.comparator_)(current_, internal_key) != 0) Prev();
}

void SortedRuns::Iterator::SeekToFirst() {
  std::fill(positions_.begin(), positions_.end(), 0);
  FindCurrent();
}

void SortedRuns::Iterator::SeekToLast() {
  for (size_t i = 0; i < positions_.size(); ++i) positions_[i] = view_.runs_[i]->size();
  Prev();
}

}  // namespace lamppost::kv
