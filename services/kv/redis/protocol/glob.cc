#include "services/kv/redis/protocol/glob.h"

#include <algorithm>

#include "absl/strings/strip.h"
#include "services/common/check.h"

namespace lamppost::kv::redis {
namespace {

constexpr size_t kWordBits = 64;

// Consumes the members of a set and its closing bracket, and calls `add` for each byte of the set. The end of
// the pattern closes it, too. As in Redis on x86, bytes are signed in ranges.
template <typename Add>
void TakeSet(absl::string_view* pattern, Add add) {
  while (!pattern->empty() && !absl::ConsumePrefix(pattern, "]")) {
    const bool is_escaped = pattern->size() >= 2 && absl::ConsumePrefix(pattern, "\\");
    const bool is_range = !is_escaped && pattern->size() >= 3 && (*pattern)[1] == '-';
    const int first = static_cast<signed char>(pattern->front());
    const int last = static_cast<signed char>((*pattern)[is_range ? 2 : 0]);
    for (int byte = std::min(first, last); byte <= std::max(first, last); ++byte) add(byte);
    pattern->remove_prefix(is_range ? 3 : 1);
  }
}

}  // namespace

Glob::Glob(absl::string_view pattern, size_t* work) {
  LAMPPOST_CHECK(pattern.size() <= kPatternBytesMax, "commands reject long patterns");
  *work += sizeof(Word) + pattern.size() * 256 / 3;  // A range of three bytes can list all bytes.
  while (!pattern.empty()) {
    Word& word = words_.back();
    const uint64_t bit = uint64_t{1} << (elements_ % kWordBits);
    const auto add = [&](int byte) { word.lists[static_cast<uint8_t>(byte)] |= bit; };
    if (absl::ConsumePrefix(&pattern, "*")) {
      word.follows_star |= bit;
      continue;
    }
    if (absl::ConsumePrefix(&pattern, "?")) {
      word.is_negated |= bit;
    } else if (absl::ConsumePrefix(&pattern, "[")) {
      if (absl::ConsumePrefix(&pattern, "^")) word.is_negated |= bit;
      TakeSet(&pattern, add);
    } else {
      if (pattern.size() >= 2) absl::ConsumePrefix(&pattern, "\\");
      add(pattern.front());
      pattern.remove_prefix(1);
    }
    if (++elements_ % kWordBits == 0) words_.emplace_back();
  }
}

// Shift-And (R. Baeza-Yates and G. Gonnet, "A new approach to text searching", 1992). Bit N of `reached` says
// that the first N elements can match the text so far. A star keeps its bit set.
bool Glob::Matches(absl::string_view text, size_t* work) const {
  constexpr size_t kWorkForACall = 16;
  constexpr size_t kWorkForAWord = 2;
  *work += kWorkForACall;
  if (text.size() < elements_) return false;
  const size_t last = words_.size() - 1;
  const uint64_t end = uint64_t{1} << (elements_ % kWordBits);
  const uint64_t final_star = end & words_[last].follows_star;
  uint64_t reached[kPatternBytesMax / kWordBits + 1] = {1};
  size_t read = 0;
  for (uint64_t any = 1; any != 0 && read < text.size() && (reached[last] & final_star) == 0; ++read) {
    any = 0;
    uint64_t carry = 0;
    for (size_t i = 0; i <= last; ++i) {
      const Word& word = words_[i];
      const uint64_t matched = reached[i] & (word.lists[static_cast<uint8_t>(text[read])] ^ word.is_negated);
      reached[i] = matched << 1 | carry | (reached[i] & word.follows_star);
      carry = matched >> (kWordBits - 1);
      any |= reached[i];
    }
  }
  *work += read * words_.size() * kWorkForAWord;
  return (reached[last] & end) != 0;
}

}  // namespace lamppost::kv::redis
