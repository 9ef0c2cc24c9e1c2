// An order-independent hash of a store's contents, updated with each write.
//
// Each live version (no tombstones) is hashed with XXH3-128 over its key, timestamp, expiry and value. The
// key selects a bucket, whose hash is the sum of its versions' hashes modulo 2^128. Sums do not depend on the
// order, and removing a version is a subtraction. If two nodes have the same version vector, equal hashes
// prove equal contents, up to a probability of 2^-128, and unequal buckets show where the difference is. The
// hash protects against faults, not against deliberate collisions.
//
// A plain value; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_VALUE_CONTENT_HASH_H_
#define LAMPPOST_SERVICES_KV_CORE_VALUE_CONTENT_HASH_H_

#include <array>
#include <cstdint>
#include <optional>
#include <string>

#include "absl/strings/string_view.h"
#include "services/kv/core/value/version.h"
#include "services/storage/coding.h"

namespace lamppost::kv {

struct Hash128 {
  uint64_t high = 0;
  uint64_t low = 0;

  friend bool operator==(const Hash128& a, const Hash128& b) { return a.high == b.high && a.low == b.low; }
};

Hash128 Add(const Hash128& a, const Hash128& b);
Hash128 Subtract(const Hash128& a, const Hash128& b);
// 32 hexadecimal digits.
std::string ToHex(const Hash128& hash);

class ContentHash {
 public:
  static constexpr int kBuckets = 64;

  // The bucket of a stored key. A collection and its elements are in the same bucket.
  static int BucketOf(absl::string_view key);
  // Returns the version's *part*: the hash that it adds to its bucket. A tombstone has no part.
  static std::optional<Hash128> PartOf(absl::string_view key, const Version& version);
  // The fields that PartOf hashes, for callers that have no decoded Version.
  struct Fields {
    absl::string_view key;
    uint64_t counter;
    const Origin& origin;
    Value::Kind kind;
    uint64_t expires_unix_ms;
    absl::string_view value;
    absl::string_view amendments;
  };
  static Hash128 PartOf(const Fields& fields);

  void Add(absl::string_view key, const Hash128& part);
  void Remove(absl::string_view key, const Hash128& part);

  // Adds the versions of another hash.
  void AddAll(const ContentHash& other);

  // The sum of all buckets.
  Hash128 Total() const;
  const std::array<Hash128, kBuckets>& buckets() const { return buckets_; }

  void EncodeTo(std::string* out) const;
  void DecodeFrom(Decoder* decoder);

  friend bool operator==(const ContentHash& a, const ContentHash& b) { return a.buckets_ == b.buckets_; }

 private:
  std::array<Hash128, kBuckets> buckets_ = {};
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_VALUE_CONTENT_HASH_H_
