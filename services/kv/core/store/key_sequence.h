// Encodes a sequence of stored keys, each as its difference from the previous one (front coding). The keys of
// a commit are mostly those of a few collections, so little is left of each.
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
  // The result is valid until the next call. Damaged bytes make the decoder fail.
  absl::string_view Get(Decoder* decoder);

 private:
  // The previous key, always with this prefix. So a header and its elements share their beginning.
  std::string previous_{kElementKeyPrefix};
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_KEY_SEQUENCE_H_
