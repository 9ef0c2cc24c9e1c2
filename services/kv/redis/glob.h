// The patterns of KEYS, SCAN and PSUBSCRIBE. fnmatch(3) cannot match NUL bytes. Pure and thread-safe.
#ifndef LAMPPOST_SERVICES_KV_REDIS_GLOB_H_
#define LAMPPOST_SERVICES_KV_REDIS_GLOB_H_

#include <cstddef>

#include "absl/strings/string_view.h"

namespace lamppost::kv::redis {

// Commands reject longer patterns, because a match takes up to pattern.size() * text.size() steps.
inline constexpr size_t kPatternBytesMax = 2048;

// * matches any bytes, ? one byte, [abc], [^abc] and [a-c] one byte of a set, and \ escapes the next byte.
// Every pattern is valid.
bool MatchesGlob(absl::string_view pattern, absl::string_view text);

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_GLOB_H_
