#include "services/common/text.h"

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <numeric>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"

namespace lamppost {
namespace {

// XML forbids these.
bool IsNoncharacter(char32_t c) {
  return (c & 0xfffe) == 0xfffe || (c >= 0xfdd0 && c <= 0xfdef);
}

// Whether the text begins with eight ASCII characters.
bool StartsWithAsciiWord(absl::string_view text) {
  uint64_t word = 0;
  if (text.size() < sizeof(word)) return false;
  std::memcpy(&word, text.data(), sizeof(word));
  return (word & 0x8080808080808080) == 0;
}

}  // namespace

bool IsHidden(char32_t c) {
  if (c < 0x20 || (c >= 0x7f && c < 0xa0)) return true;  // C0, DEL, C1
  if ((c >= 0x200b && c <= 0x200f) || (c >= 0x2028 && c <= 0x202e)) return true;
  return (c >= 0x2060 && c <= 0x206f) || c == 0xfeff || c == 0x61c || c == 0xad;
}

std::string Printable(absl::string_view text) {
  std::string line;
  while (!text.empty()) {
    const Utf8Character character = FirstUtf8Character(text);
    if (character.bytes == 0) {
      absl::StrAppendFormat(&line, "\\x%02x", static_cast<unsigned char>(text[0]));
    } else if (!IsHidden(character.code_point) && !IsNoncharacter(character.code_point)) {
      absl::StrAppend(&line, text.substr(0, character.bytes));
    } else if (text[0] == '\n') {
      line += "\\n";
    } else if (text[0] == '\t') {
      line += "\\t";
    } else if (character.code_point < 0x100) {
      absl::StrAppendFormat(&line, "\\x%02x", static_cast<unsigned>(character.code_point));
    } else {
      absl::StrAppendFormat(&line, "\\u%04x", static_cast<unsigned>(character.code_point));
    }
    text.remove_prefix(std::max<size_t>(1, character.bytes));
  }
  return line;
}

Utf8Character FirstUtf8Character(absl::string_view text) {
  if (text.empty()) return {};
  const auto lead = static_cast<uint8_t>(text[0]);
  if (lead < 0x80) return {1, lead};
  size_t bytes = 0;
  // The smallest character that needs this many bytes; anything below is an overlong form.
  char32_t smallest = 0;
  if ((lead & 0xe0) == 0xc0) {
    bytes = 2, smallest = 0x80;
  } else if ((lead & 0xf0) == 0xe0) {
    bytes = 3, smallest = 0x800;
  } else if ((lead & 0xf8) == 0xf0) {
    bytes = 4, smallest = 0x10000;
  }
  if (bytes == 0 || text.size() < bytes) return {};
  char32_t code_point = lead & (0xff >> (bytes + 1));
  for (size_t i = 1; i < bytes; ++i) {
    const auto next = static_cast<uint8_t>(text[i]);
    if ((next & 0xc0) != 0x80) return {};
    code_point = code_point << 6 | (next & 0x3f);
  }
  const bool surrogate = code_point >= 0xd800 && code_point <= 0xdfff;
  if (code_point < smallest || code_point > 0x10ffff || surrogate) return {};
  return {bytes, code_point};
}

bool IsName(absl::string_view text, size_t bytes_max) {
  const auto is_allowed = [](char c) { return absl::ascii_isalnum(c) || c == '.' || c == '_' || c == '-'; };
  return !text.empty() && text.size() <= bytes_max && std::all_of(text.begin(), text.end(), is_allowed);
}

bool IsUtf8(absl::string_view text) {
  while (!text.empty()) {
    const size_t bytes = StartsWithAsciiWord(text) ? sizeof(uint64_t) : FirstUtf8Character(text).bytes;
    if (bytes == 0) return false;
    text.remove_prefix(bytes);
  }
  return true;
}

namespace {

// The Levenshtein distance.
size_t Distance(absl::string_view a, absl::string_view b) {
  std::vector<size_t> row(b.size() + 1);
  std::iota(row.begin(), row.end(), size_t{0});
  for (size_t i = 1; i <= a.size(); ++i) {
    size_t diagonal = std::exchange(row[0], i);
    for (size_t j = 1; j <= b.size(); ++j) {
      const bool same = absl::ascii_tolower(a[i - 1]) == absl::ascii_tolower(b[j - 1]);
      const size_t replaced = diagonal + (same ? 0 : 1);
      diagonal = row[j];
      row[j] = std::min({replaced, row[j] + 1, row[j - 1] + 1});
    }
  }
  return row.back();
}

}  // namespace

std::string NearestName(absl::string_view word, const std::vector<std::string>& names) {
  constexpr size_t kDistanceMax = 2;
  constexpr size_t kLettersMin = 3;
  constexpr size_t kLettersMax = 64;  // A misspelt name is not longer.
  if (word.size() < kLettersMin || word.size() > kLettersMax) return "";
  std::string nearest;
  size_t least = kDistanceMax + 1;
  for (const std::string& name : names) {
    const size_t distance = Distance(word, name);
    if (distance >= least) continue;
    least = distance;
    nearest = name;
  }
  return nearest;
}

}  // namespace lamppost
