// Encodes a sequence of stored keys, each as its difference from the previous one (front coding). The keys of
// a commit mostly belong to a few collections, so they share long prefixes.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_KEY_SEQUENCE_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_KEY_SEQUENCE_H_

#include <string>

#include "absl/strings/string_view.h"
#include "services/kv/core/value/element.h"
#include "services/storage/coding.h"

namespace lamppost::kv {

// One object writes or reads one sequence, from its start. Other fields may lie between the keys.
class KeySequence {
 public:
  void Put(absl::string_view key, std::string* out);
  // The result is valid until the next call. Corrupt bytes make the decoder fail.
  absl::string_view Get(Decoder* decoder);

 private:
  // The previous key. It always starts with kElementKeyPrefix, even if the key did not, so that a header and
  // its elements share a prefix.
  std::string previous_{kElementKeyPrefix};
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_KEY_SEQUENCE_H_
