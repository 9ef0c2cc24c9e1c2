// The patterns of KEYS, SCAN and PSUBSCRIBE. fnmatch(3) cannot match NUL bytes. Pure and thread-safe.
#ifndef LAMPPOST_SERVICES_KV_REDIS_PROTOCOL_GLOB_H_
#define LAMPPOST_SERVICES_KV_REDIS_PROTOCOL_GLOB_H_

#include <cstddef>
#include <cstdint>
#include <vector>

#include "absl/strings/string_view.h"

namespace lamppost::kv::redis {

// Commands reject longer patterns.
inline constexpr size_t kPatternBytesMax = 2048;

// * matches any bytes, ? one byte, [abc], [^abc] and [a-c] one byte of a set, and \ escapes the next byte.
// Every pattern is valid. Needs 2 KiB of memory for every 64 bytes of the pattern, rounded up.
//
// Both functions add their cost to *work, in a unit of about a nanosecond.
class Glob {
 public:
  // REQUIRES: the pattern has at most kPatternBytesMax bytes.
  Glob(absl::string_view pattern, size_t* work);

  // Reads each byte of the text at most once, and advances 64 elements of the pattern at a time.
  bool Matches(absl::string_view text, size_t* work) const;

 private:
  // Each bit stands for one element of the pattern, which matches one byte. Stars are not elements.
  struct Word {
    uint64_t lists[256] = {};   // By byte: the elements that list it.
    uint64_t is_negated = 0;    // These elements match the bytes that they do not list.
    uint64_t follows_star = 0;  // The bit behind the last element stands for the end of the pattern.
  };

  std::vector<Word> words_{1};
  size_t elements_ = 0;
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_PROTOCOL_GLOB_H_
