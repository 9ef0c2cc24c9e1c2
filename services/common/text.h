// Makes text from outside safe to display. Pure and thread-safe.
//
// Abseil has no public functions to decode UTF-8 or to find similar words.
#ifndef LAMPPOST_SERVICES_COMMON_TEXT_H_
#define LAMPPOST_SERVICES_COMMON_TEXT_H_

#include <cstddef>
#include <string>
#include <vector>

#include "absl/strings/string_view.h"

namespace lamppost {

// Returns the text as one line of visible characters. Control characters, line separators, direction marks
// and bytes that are not UTF-8 become \n, \t, \x1b or \u202e.
std::string Printable(absl::string_view text);

// True for characters that are invisible or change how the text around them is displayed: control characters,
// line separators, zero-width characters and direction marks.
bool IsHidden(char32_t c);

// True for 1 to bytes_max characters of A-Z a-z 0-9 . _ -
bool IsName(absl::string_view text, size_t bytes_max);

// UTF-8 decoding. Pure and thread-safe.

struct Utf8Character {
  size_t bytes = 0;  // 1 to 4; 0 if the text does not begin with a character.
  char32_t code_point = 0;
};

// Decodes the first character by RFC 3629: no overlong forms, no surrogates, nothing above U+10FFFF.
Utf8Character FirstUtf8Character(absl::string_view text);

// True if the whole text is valid UTF-8. The empty text is valid.
bool IsUtf8(absl::string_view text);

// Suggests corrections for misspelt names. Pure and thread-safe.

// Returns the name that is closest to `word`, if at most two letters differ. Ignores case. Returns an empty
// string if no name is close, or if the word has fewer than three letters.
std::string NearestName(absl::string_view word, const std::vector<std::string>& names);

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_COMMON_TEXT_H_
