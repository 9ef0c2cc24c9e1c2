#include "services/kv/redis/protocol/stream_entry.h"

#include "services/storage/coding.h"

namespace lamppost::kv::redis {

std::string EncodeStreamEntry(absl::Span<const std::string> fields_and_values) {
  std::string bytes;
  for (const std::string& word : fields_and_values) PutString(word, &bytes);
  return bytes;
}

std::vector<absl::string_view> DecodeStreamEntry(absl::string_view bytes) {
  std::vector<absl::string_view> words;
  for (Decoder decoder(bytes); decoder.ok() && !decoder.Done();) {
    const absl::string_view field = decoder.StringView();
    const absl::string_view value = decoder.StringView();
    if (decoder.ok()) words.insert(words.end(), {field, value});
  }
  return words;
}

}  // namespace lamppost::kv::redis
