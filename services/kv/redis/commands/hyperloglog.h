// Estimates the number of distinct members that have been added, with a standard error of 0.81 %. Its strings
// and its estimates are interchangeable with those of Redis.
//
// The hash of a member selects one of 16,384 *registers*. A register keeps the highest *rank* of its members:
// the position of the first set bit in the rest of the hash (P. Flajolet et al., "HyperLogLog: the analysis
// of a near-optimal cardinality estimation algorithm", AofA 2007).
//
// A string has the format of https://redis.io/commands/pfcount. Its header has 16 bytes:
//
// | bytes  | content                                                                       |
// | 0 - 3  | "HYLL"                                                                        |
// | 4      | the encoding of the registers: 0 for dense, 1 for sparse                      |
// | 5 - 7  | unused                                                                        |
// | 8 - 15 | the cached count, little-endian; the highest bit is set if the count is stale |
//
// The *dense* encoding packs each register into 6 bits, from the lowest bit of each byte on. The *sparse*
// encoding lists runs of equal registers:
//
// | bits              | run                                     |
// | 00nnnnnn          | n + 1 empty registers                   |
// | 01nnnnnn nnnnnnnn | the same, with the high bits of n first |
// | 1rrrrrnn          | n + 1 registers with the rank r + 1     |
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_REDIS_COMMANDS_HYPERLOGLOG_H_
#define LAMPPOST_SERVICES_KV_REDIS_COMMANDS_HYPERLOGLOG_H_

#include <array>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>

#include "absl/strings/string_view.h"

namespace lamppost::kv::redis {

class HyperLogLog {
 public:
  static constexpr size_t kRegisters = 16'384;

  // Whether the string has a valid header, and the right size if it is dense.
  static bool HasHeader(absl::string_view bytes);
  // Returns nothing if the count in the header is stale. REQUIRES: HasHeader.
  static std::optional<int64_t> CachedCount(absl::string_view bytes);
  // Returns nothing unless the string has a header and exactly kRegisters registers. Accepts any bytes.
  static std::optional<HyperLogLog> Decode(absl::string_view bytes);

  // Returns whether a register has changed.
  bool Add(absl::string_view member);
  // Adds all members of the other one.
  void Merge(const HyperLogLog& other);
  // Returns the estimate, at most INT64_MAX.
  int64_t Count() const;
  // Returns a string whose cached count is stale. It is dense if a dense string has been decoded or merged,
  // or if the registers do not fit into a short sparse string.
  std::string Encode() const;

  friend bool operator==(const HyperLogLog& a, const HyperLogLog& b) { return a.ranks_ == b.ranks_; }

 private:
  void DecodeDense(absl::string_view body);
  bool DecodeSparse(absl::string_view body);
  std::string EncodeDense() const;
  std::optional<std::string> EncodeSparse() const;

  std::array<uint8_t, kRegisters> ranks_ = {};  // Each is below 64. 0: the register is empty.
  bool is_dense_ = false;
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_COMMANDS_HYPERLOGLOG_H_
