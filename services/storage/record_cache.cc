#include "services/storage/record_cache.h"

#include <xxhash.h>

#include <algorithm>
#include <bit>
#include <new>
#include <random>
#include <utility>

#include "absl/container/flat_hash_set.h"
#include "absl/synchronization/mutex.h"

namespace lamppost::kv {
namespace {

constexpr size_t kStripes = 8192;
constexpr uint64_t kShardBytes = uint64_t{2} << 20;  // Bounds the time of an eviction.
constexpr uint64_t kShardsMax = 16384;
constexpr size_t kCachedBytesMax = size_t{32} << 10;  // Of a key with its value.
constexpr uint8_t kEditsMax = 12;

// The other spaces are only scanned, or rarely read.
bool IsCached(Space space) {
  return space == Space::kData || space == Space::kIndex;
}

}  // namespace

struct RecordCache::Key {
  Key(Space in, absl::string_view name, uint64_t seed)
      : space(in), bytes(name), hash(XXH3_64bits_withSeed(name.data(), name.size(), seed)) {}

  Space space;
  absl::string_view bytes;
  uint64_t hash;
};

class RecordCache::Shard {
 public:
  explicit Shard(uint64_t bytes_max) : bytes_max_(bytes_max) {}
  ~Shard() {
    for (const Handle& handle : entries_) Free(handle.entry);
  }

  absl::Mutex& mutex() { return mutex_; }

  // The other functions need the mutex.
  Usage usage() const { return {bytes_, hits_, misses_}; }
  void CountMiss() { ++misses_; }

  std::optional<std::string> Find(const Key& key, uint64_t moment) {
    const auto it = entries_.find(key);
    if (it == entries_.end() || it->entry->since > moment) return std::nullopt;
    it->entry->is_used = true;
    ++hits_;
    std::optional<std::string> value(std::in_place);
    value->reserve(it->entry->value_bytes + kSlackBytes);  // The writer reuses it for the next record.
    value->append(it->entry->value(), it->entry->value_bytes);
    return value;
  }

  void PrefetchHandle(const Key& key) const { entries_.prefetch(key); }
  void PrefetchEntry(const Key& key) const {
    constexpr size_t kLineBytes = 64;
    const auto it = entries_.find(Hashed{key.hash});
    if (it == entries_.end()) return;
    for (size_t line = 0; line < 3; ++line)
      __builtin_prefetch(reinterpret_cast<const char*>(it->entry) + line * kLineBytes);
  }

  // After the first write of a key in a batch, the entry no longer has the value that an edit would change.
  void OfferEdit(const Key& key, absl::FunctionRef<bool(absl::string_view)> try_edit) {
    const auto it = entries_.find(key);
    if (it == entries_.end()) return;
    Entry* const entry = it->entry;
    const bool is_edit =
        !entry->is_staged && entry->edits < kEditsMax && try_edit({entry->value(), entry->value_bytes});
    entry->edits = is_edit ? entry->edits + 1 : 0;
    entry->is_staged = true;
  }

  // An empty value only removes the entry. edits: for a new one.
  void Put(const Key& key, absl::string_view value, uint64_t since, uint8_t edits = 0) {
    const size_t size = key.bytes.size() + value.size();
    const bool is_kept = !value.empty() && size <= kCachedBytesMax;
    const auto it = entries_.find(key);
    Entry* entry = it == entries_.end() ? nullptr : it->entry;
    if (entry != nullptr) edits = std::max(edits, uint8_t{entry->edits});
    if (entry != nullptr && (!is_kept || size > entry->capacity || size + kSlackBytes < entry->capacity)) {
      entries_.erase(it);
      Free(std::exchange(entry, nullptr));
    }
    if (!is_kept) return;
    if (entry == nullptr) entry = Add(key, size);
    entry->since = since;
    entry->value_bytes = static_cast<uint16_t>(value.size());
    entry->edits = edits;
    entry->is_used = true;
    entry->is_staged = false;
    std::ranges::copy(value, entry->value());
    if (bytes_ > bytes_max_) Evict();
  }

 private:
  // The key and the value follow it in memory.
  struct Entry {
    uint64_t since;  // The key has had this value from this moment on.
    uint16_t capacity;
    uint16_t key_bytes;
    uint16_t value_bytes;
    Space space;
    bool is_used : 1 = true;
    bool is_staged : 1 = false;  // The next commit writes the key.
    uint8_t edits : 6 = 0;       // Since the store has got the whole value.

    char* key() { return reinterpret_cast<char*>(this + 1); }
    char* value() { return key() + key_bytes; }
  };
  // With the hash, the table grows without reading its entries.
  struct Handle {
    uint64_t hash;
    Entry* entry;
  };
  struct Hashed {
    uint64_t hash;
  };
  struct Hash {
    using is_transparent = void;
    size_t operator()(const auto& hashed) const { return hashed.hash; }
  };
  struct Equal {
    using is_transparent = void;
    bool operator()(const Handle& a, const Handle& b) const { return a.entry == b.entry; }
    bool operator()(const Handle& handle, const Hashed& hashed) const { return handle.hash == hashed.hash; }
    bool operator()(const Handle& handle, const Key& key) const {
      return handle.hash == key.hash && handle.entry->space == key.space &&
             absl::string_view(handle.entry->key(), handle.entry->key_bytes) == key.bytes;
    }
  };
  static constexpr size_t kSlackBytes = 64;
  static constexpr size_t kOverheadBytes = sizeof(Entry) + 2 * sizeof(Handle);

  Entry* Add(const Key& key, size_t size) {
    const size_t capacity = (size + 15) / 16 * 16;
    Entry* const entry = new (::operator new(sizeof(Entry) + capacity))
        Entry{0, static_cast<uint16_t>(capacity), static_cast<uint16_t>(key.bytes.size()), 0, key.space};
    std::ranges::copy(key.bytes, entry->key());
    entries_.insert(Handle{key.hash, entry});
    bytes_ += kOverheadBytes + capacity;
    return entry;
  }

  void Free(Entry* entry) {
    bytes_ -= kOverheadBytes + entry->capacity;
    ::operator delete(entry);
  }

  // Frees an eighth, so that the pass over all entries is rare.
  void Evict() {
    const uint64_t kept_bytes = bytes_max_ / 8 * 7;
    while (bytes_ > kept_bytes) {
      absl::erase_if(entries_, [&](const Handle& handle) {
        const bool was_used = handle.entry->is_used;
        handle.entry->is_used = false;
        if (was_used || bytes_ <= kept_bytes) return false;
        Free(handle.entry);
        return true;
      });
    }
  }

  const uint64_t bytes_max_;
  absl::Mutex mutex_;
  absl::flat_hash_set<Handle, Hash, Equal> entries_;
  uint64_t bytes_ = 0;
  uint64_t hits_ = 0;
  uint64_t misses_ = 0;
};

RecordCache::RecordCache(uint64_t bytes_max)
    : seed_(std::random_device()()), stripes_(new std::atomic<uint64_t>[kStripes]()) {
  const uint64_t count = std::bit_floor(std::clamp<uint64_t>(bytes_max / kShardBytes, 1, kShardsMax));
  while (shards_.size() < count) shards_.push_back(std::make_unique<Shard>(bytes_max / count));
}

RecordCache::~RecordCache() = default;

// The tables of the shards use the low bits.
RecordCache::Shard& RecordCache::ShardOf(const Key& key) const {
  return *shards_[(key.hash >> 32) & (shards_.size() - 1)];
}

std::atomic<uint64_t>& RecordCache::StripeOf(const Key& key) const {
  return stripes_[(key.hash >> 48) % kStripes];
}

// The processor fetches the handles of all keys at the same time, and then their entries.
void RecordCache::Prefetch(Space space, absl::Span<const absl::string_view> names) const {
  for (const auto step : {&Shard::PrefetchHandle, &Shard::PrefetchEntry}) {
    for (const absl::string_view name : names) {
      const Key key(space, name, seed_);
      Shard& shard = ShardOf(key);
      absl::MutexLock lock(&shard.mutex());
      (shard.*step)(key);
    }
  }
}

// During a commit, the store may already show a value that the cache lacks. So the entry counts only if every
// commit that has begun on its stripe was complete before the entry was read.
std::optional<std::string> RecordCache::Find(Space space, absl::string_view name, uint64_t moment) const {
  if (!IsCached(space)) return std::nullopt;
  const Key key(space, name, seed_);
  const uint64_t committed = committed_.load();
  Shard& shard = ShardOf(key);
  absl::MutexLock lock(&shard.mutex());
  return StripeOf(key).load() <= committed ? shard.Find(key, moment) : std::nullopt;
}

// A commit that begins later replaces the entry, because it needs the same lock.
void RecordCache::Fill(Space space, absl::string_view name, absl::string_view value, uint64_t moment) const {
  if (!IsCached(space)) return;
  const Key key(space, name, seed_);
  Shard& shard = ShardOf(key);
  absl::MutexLock lock(&shard.mutex());
  shard.CountMiss();
  if (const uint64_t written = StripeOf(key).load(); written <= moment)
    shard.Put(key, value, written, /*edits=*/kEditsMax);
}

void RecordCache::OfferEdit(Space space, absl::string_view name,
                            absl::FunctionRef<bool(absl::string_view)> try_edit) {
  const Key key(space, name, seed_);
  Shard& shard = ShardOf(key);
  absl::MutexLock lock(&shard.mutex());
  shard.OfferEdit(key, try_edit);
}

// The store's own synchronization orders these writes before every read that sees the batch.
void RecordCache::BeginCommit(const WriteBatch& batch) {
  const uint64_t number = committed_.load() + 1;
  for (const WriteBatch::Operation& operation : batch.operations()) {
    if (IsCached(operation.space))
      StripeOf(Key(operation.space, operation.key, seed_)).store(number, std::memory_order_relaxed);
  }
}

// No Fill brings the old value back, because its moment precedes the stripe's commit.
void RecordCache::BeginUncachedWrite(Space space, absl::string_view name) {
  if (!IsCached(space)) return;
  const uint64_t number = committed_.load() + 1;
  const Key key(space, name, seed_);
  Shard& shard = ShardOf(key);
  absl::MutexLock lock(&shard.mutex());
  StripeOf(key).store(number);
  shard.Put(key, "", number);
}

void RecordCache::EndCommit(const WriteBatch& batch) {
  const uint64_t number = committed_.load() + 1;
  for (const WriteBatch::Operation& operation : batch.operations()) {
    if (!IsCached(operation.space)) continue;
    const Key key(operation.space, operation.key, seed_);
    Shard& shard = ShardOf(key);
    absl::MutexLock lock(&shard.mutex());
    shard.Put(key, operation.value && !batch.is_cold() ? absl::string_view(*operation.value) : "", number);
  }
  committed_.store(number);
}

RecordCache::Usage RecordCache::usage() const {
  Usage sum;
  for (const std::unique_ptr<Shard>& shard : shards_) {
    absl::MutexLock lock(&shard->mutex());
    const Usage part = shard->usage();
    sum = {sum.bytes + part.bytes, sum.hits + part.hits, sum.misses + part.misses};
  }
  return sum;
}

}  // namespace lamppost::kv
