// The version of everything that nodes send each other, or keep at a witness. docs/internals/protocol.md
// says when to raise it.
//
// Pure.
#ifndef LAMPPOST_SERVICES_KV_CORE_VALUE_PROTOCOL_VERSION_H_
#define LAMPPOST_SERVICES_KV_CORE_VALUE_PROTOCOL_VERSION_H_

#include <cstdint>
#include <string>

#include "absl/strings/string_view.h"

namespace lamppost::kv {

struct ProtocolVersion {
  uint32_t current = 0;  // The version that the program speaks. 0: it has named none.
  uint32_t oldest = 0;   // The oldest version that it can work with.

  // Both sides come to the same result, although the older one does not know the newer one.
  bool WorksWith(const ProtocolVersion& other) const {
    return current >= other.oldest && other.current >= oldest;
  }
};

inline constexpr ProtocolVersion kProtocolVersion = {.current = 1, .oldest = 1};

// Returns a word such as "v2-3", with the oldest and the current version.
std::string ToWord(const ProtocolVersion& version);
// Ignores a comma and the text after it, which later versions may add. Returns zeros for any other word.
ProtocolVersion ParseProtocolVersion(absl::string_view word);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_VALUE_PROTOCOL_VERSION_H_
