#include "services/kv/core/value/protocol_version.h"

#include <utility>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "absl/strings/strip.h"

namespace lamppost::kv {

std::string ToWord(const ProtocolVersion& version) {
  return absl::StrCat("v", version.oldest, "-", version.current);
}

ProtocolVersion ParseProtocolVersion(absl::string_view word) {
  word = word.substr(0, word.find(','));
  if (!absl::ConsumePrefix(&word, "v")) return {};
  const std::pair<absl::string_view, absl::string_view> range = absl::StrSplit(word, absl::MaxSplits('-', 1));
  ProtocolVersion version;
  const bool is_valid =
      absl::SimpleAtoi(range.first, &version.oldest) && absl::SimpleAtoi(range.second, &version.current);
  return is_valid ? version : ProtocolVersion();
}

}  // namespace lamppost::kv
