// The stored form of a version, its *record*. docs/internals/on-disk-format.md specifies the bytes.
//
// A record refers to origins by their numbers in the store's Dictionary (record.h). In the record's causal
// context, one number stands for the entries of all finished incarnations: the length of a prefix of
// Dictionary::floor. So the size of a record does not depend on the number of past incarnations. Decoding
// restores a context that covers exactly the same writes.
//
// Decoding never trusts its input: a malformed record is DATA_LOSS (DATA_CORRUPT).
// Pure; the classes are not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_RECORD_CODEC_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_RECORD_CODEC_H_

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "absl/container/flat_hash_map.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/clock/clock.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/value/content_hash.h"
#include "services/kv/core/value/version.h"
#include "services/kv/core/value/version_vector.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

// The fields of a record. The views point into the record.
struct RecordView {
  uint64_t counter = 0;
  OriginNumber origin = 0;
  std::optional<Value::Kind> kind;  // Unset: a tombstone.
  absl::string_view value;
  uint64_t expires_unix_ms = 0;  // This field and the next two are as in Version.
  bool replaces_expired = false;
  absl::string_view amendments;
  // How far the expiry has been extended since the value's entry in the expiry index was written. That entry
  // is at expires_unix_ms - extension_ms. Not replicated.
  uint64_t extension_ms = 0;
  // These three fields are still encoded. `request` and `arrival` may be empty.
  absl::string_view context;
  absl::string_view request;
  absl::string_view arrival;

  // As Version::IsVisible.
  bool IsVisible(uint64_t now_unix_ms) const {
    return kind && (expires_unix_ms == 0 || expires_unix_ms > now_unix_ms);
  }
};

// Splits a record into its fields without copying. Does not look into the context and the amendments.
absl::StatusOr<RecordView> ParseRecord(absl::string_view record);
// As Arrival::unix_ms.
uint64_t ArrivalUnixMsOf(const RecordView& view);
// Returns the record without its request tag, arrival and extension, which a snapshot file omits.
std::string WithoutRequestAndArrival(RecordView view);
// The inverse of ParseRecord. Reuses the memory of `out`.
std::string JoinRecord(const RecordView& view, std::string out = {});
// As ContentHash::PartOf. `origin` is the origin that view.origin stands for.
std::optional<Hash128> HashPartOf(absl::string_view key, const RecordView& view, const Origin& origin);

class RecordEncoder {
 public:
  // The dictionary must outlive the encoder. After the first call, only the encoder may change the
  // dictionary.
  explicit RecordEncoder(Dictionary* dictionary) : dictionary_(dictionary) {}

  // Returns the version's record, with `arrival` in place of the version's own. Adds unknown origins to the
  // dictionary. For consecutive versions of one event, the timestamp, context and request tag are encoded
  // only once. `extension_ms` is as in RecordView. Reuses the memory of `out`.
  std::string Encode(const Version& version, const Arrival& arrival, uint64_t extension_ms = 0,
                     std::string out = {});
  // Returns the origin's number, and adds the origin to the dictionary if it is new.
  OriginNumber NumberOf(const Origin& origin);
  // Appends these entries to Dictionary::floor, so that later records can omit them from their contexts. Any
  // vector is safe, but only the final counters of finished incarnations save space.
  void ExtendFloor(const VersionVector& finished);

 private:
  void EncodeContext(uint64_t counter, const CausalContext& context);

  Dictionary* const dictionary_;
  absl::flat_hash_map<Origin, OriginNumber> numbers_;  // Only for lookups; the order is never used.

  // The previous version, and its encoded parts.
  uint64_t counter_ = 0;
  OriginNumber origin_ = 0;
  CausalContext context_;
  std::vector<OriginNumber> context_origins_;  // The origin number of each entry of context_.
  std::string context_bytes_;                  // Empty before the first version.
  RequestTag request_;
  std::string request_bytes_;

  // Temporary buffers with a counter for each origin number. They are members only to avoid allocations.
  std::vector<uint64_t> known_;
  std::vector<uint64_t> implied_;
};

class RecordDecoder {
 public:
  // The dictionary must outlive the decoder. It may grow between calls.
  explicit RecordDecoder(const Dictionary* dictionary) : dictionary_(dictionary) {}

  // Consecutive versions of one event share their causal context.
  absl::StatusOr<Version> Decode(absl::string_view record);
  // A fast, conservative form of IsWithin (version.h) that does not decode the record or iterate over the
  // floor. It has rare false negatives, but no false positives. REQUIRES: `version_vector` covers the vectors
  // of all earlier calls.
  bool IsWithin(const VersionVector& version_vector, const RecordView& view);

 private:
  std::optional<CausalContext> DecodeContext(const RecordView& view);
  bool IsWithinCovered(const RecordView& view) const;

  const Dictionary* const dictionary_;
  std::vector<OriginNumber> sorted_;  // All numbers, in the order of their origins.
  // A temporary buffer of counters by origin number, kept to avoid allocations.
  std::vector<uint64_t> known_;
  // The previous version.
  uint64_t counter_ = 0;
  std::string context_bytes_;
  std::optional<CausalContext> context_;
  // A cache for IsWithin: an earlier version vector by origin number, and how many entries of the floor it
  // covers.
  std::vector<uint64_t> covered_;
  size_t covered_floor_ = 0;
};

// Decodes the records of a store. Reads the store's dictionary at the first call, and again if a record needs
// a newer dictionary. Also returns the store's errors.
class VersionReader {
 public:
  // The store must outlive the reader.
  explicit VersionReader(const StoreReader* store) : store_(store), decoder_(&dictionary_) {}
  VersionReader(const VersionReader&) = delete;
  VersionReader& operator=(const VersionReader&) = delete;

  absl::StatusOr<Version> Decode(absl::string_view record);
  // Returns the key's version, or nothing.
  absl::StatusOr<std::optional<Version>> Get(absl::string_view key);
  absl::StatusOr<Timestamp> TimestampOf(const RecordView& view);

 private:
  absl::Status Reload();

  const StoreReader* const store_;
  Dictionary dictionary_;
  RecordDecoder decoder_;
};

// Encodes a version in a self-contained form that every node can decode: with its own dictionary, and without
// its arrival. Equal versions have equal bytes.
std::string EncodeVersion(const Version& version);
absl::StatusOr<Version> DecodeVersion(absl::string_view bytes);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_RECORD_CODEC_H_
