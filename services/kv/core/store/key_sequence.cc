#include "services/kv/core/store/key_sequence.h"

#include <algorithm>
#include <cstdint>

namespace lamppost::kv {

void KeySequence::Put(absl::string_view key, std::string* out) {
  const bool is_element = IsElementKey(key);
  if (is_element) key.remove_prefix(1);
  const size_t shared =
      std::mismatch(key.begin(), key.end(), previous_.begin() + 1, previous_.end()).first - key.begin();
  key.remove_prefix(shared);
  PutVarint(2 * shared + (is_element ? 1 : 0), out);
  PutString(key, out);
  previous_.erase(1 + shared).append(key.data(), key.size());
}

absl::string_view KeySequence::Get(Decoder* decoder) {
  const uint64_t head = decoder->Varint();
  if (head / 2 >= previous_.size()) decoder->Take(UINT64_MAX);  // Puts the decoder into its error state.
  const absl::string_view rest = decoder->StringView();
  if (!decoder->ok()) return {};
  previous_.erase(1 + head / 2).append(rest.data(), rest.size());
  return absl::string_view(previous_).substr(head % 2 == 1 ? 0 : 1);
}

}  // namespace lamppost::kv
