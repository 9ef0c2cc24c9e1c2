#include "services/kv/core/value/content_hash.h"

#include <xxhash.h>

#include <bit>

#include "absl/strings/str_format.h"
#include "services/kv/core/value/element.h"

namespace lamppost::kv {

int ContentHash::BucketOf(absl::string_view stored_key) {
  const absl::string_view key = OwnerOf(stored_key);
  return static_cast<int>(XXH3_64bits(key.data(), key.size()) % kBuckets);
}

std::optional<Hash128> ContentHash::PartOf(absl::string_view key, const Version& version) {
  if (version.IsTombstone()) return std::nullopt;
  return PartOf({key, version.timestamp.counter, version.timestamp.origin, version.value->kind,
                 version.expires_unix_ms, version.value->bytes, version.amendments});
}

// Hashes each string separately, which avoids copying it, and then hashes these hashes with the numbers.
Hash128 ContentHash::PartOf(const Fields& fields) {
  const auto hash_of = [](absl::string_view text) { return XXH3_128bits(text.data(), text.size()); };
  const XXH128_hash_t key = hash_of(fields.key);
  const XXH128_hash_t node_id = hash_of(fields.origin.node_id);
  const XXH128_hash_t value = hash_of(fields.value);
  const XXH128_hash_t amendments = hash_of(fields.amendments);
  const uint64_t words[] = {key.high64,
                            key.low64,
                            fields.counter,
                            node_id.high64,
                            node_id.low64,
                            fields.origin.incarnation,
                            static_cast<uint64_t>(fields.kind),
                            fields.expires_unix_ms,
                            value.high64,
                            value.low64,
                            amendments.high64,
                            amendments.low64};
  static_assert(std::endian::native == std::endian::little, "all nodes must hash the same bytes");
  const XXH128_hash_t hash = XXH3_128bits(words, sizeof(words));
  return {hash.high64, hash.low64};
}

Hash128 Add(const Hash128& a, const Hash128& b) {
  const uint64_t low = a.low + b.low;
  return {a.high + b.high + (low < a.low ? 1 : 0), low};
}

Hash128 Subtract(const Hash128& a, const Hash128& b) {
  return {a.high - b.high - (a.low < b.low ? 1 : 0), a.low - b.low};
}

std::string ToHex(const Hash128& hash) {
  return absl::StrFormat("%016x%016x", hash.high, hash.low);
}

void ContentHash::Add(absl::string_view key, const Hash128& part) {
  Hash128& bucket = buckets_[BucketOf(key)];
  bucket = kv::Add(bucket, part);
}

void ContentHash::Remove(absl::string_view key, const Hash128& part) {
  Hash128& bucket = buckets_[BucketOf(key)];
  bucket = Subtract(bucket, part);
}

void ContentHash::AddAll(const ContentHash& other) {
  for (size_t i = 0; i < buckets_.size(); ++i) buckets_[i] = kv::Add(buckets_[i], other.buckets_[i]);
}

Hash128 ContentHash::Total() const {
  Hash128 total;
  for (const Hash128& bucket : buckets_) total = kv::Add(total, bucket);
  return total;
}

void ContentHash::EncodeTo(std::string* out) const {
  for (const Hash128& bucket : buckets_) {
    PutBigEndian64(bucket.high, out);
    PutBigEndian64(bucket.low, out);
  }
}

void ContentHash::DecodeFrom(Decoder* decoder) {
  for (Hash128& bucket : buckets_) {
    bucket.high = decoder->BigEndian64();
    bucket.low = decoder->BigEndian64();
  }
}

}  // namespace lamppost::kv
