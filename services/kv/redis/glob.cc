#include "services/kv/redis/glob.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "absl/strings/strip.h"

namespace lamppost::kv::redis {
namespace {

// Consumes a set behind its opening bracket. The end of the pattern closes it, too. As in Redis on x86, bytes
// are signed in ranges.
bool TakeSet(absl::string_view* pattern, signed char byte) {
  const bool is_negated = absl::ConsumePrefix(pattern, "^");
  bool matches = false;
  while (!pattern->empty() && !absl::ConsumePrefix(pattern, "]")) {
    const bool is_escaped = pattern->size() >= 2 && absl::ConsumePrefix(pattern, "\\");
    const bool is_range = !is_escaped && pattern->size() >= 3 && (*pattern)[1] == '-';
    const auto first = static_cast<signed char>(pattern->front());
    const auto last = static_cast<signed char>((*pattern)[is_range ? 2 : 0]);
    matches |= byte >= std::min(first, last) && byte <= std::max(first, last);
    pattern->remove_prefix(is_range ? 3 : 1);
  }
  return matches != is_negated;
}

// Consumes an element other than a star, and returns whether it matches the byte.
bool TakeElement(absl::string_view* pattern, char byte) {
  if (absl::ConsumePrefix(pattern, "?")) return true;
  if (absl::ConsumePrefix(pattern, "[")) return TakeSet(pattern, static_cast<signed char>(byte));
  if (pattern->size() >= 2) absl::ConsumePrefix(pattern, "\\");
  const char literal = pattern->front();
  pattern->remove_prefix(1);
  return literal == byte;
}

}  // namespace

// After a mismatch, only the latest star takes another byte, so there is no exponential backtracking
// (R. Cox, "Glob Matching Can Be Simple And Fast Too", 2017).
bool MatchesGlob(absl::string_view pattern, absl::string_view text) {
  std::optional<std::pair<absl::string_view, absl::string_view>> retry;  // The pattern and the text.
  while (!text.empty()) {
    if (absl::ConsumePrefix(&pattern, "*")) {
      if (pattern.empty()) return true;
      retry = {pattern, text};
    } else if (!pattern.empty() && TakeElement(&pattern, text.front())) {
      text.remove_prefix(1);
    } else if (retry) {
      retry->second.remove_prefix(1);
      pattern = retry->first;
      text = retry->second;
    } else {
      return false;
    }
  }
  return pattern.find_first_not_of('*') == absl::string_view::npos;
}

}  // namespace lamppost::kv::redis
