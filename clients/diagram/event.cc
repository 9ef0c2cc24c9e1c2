#include "clients/diagram/event.h"

#include <algorithm>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/strings/str_replace.h"
#include "absl/strings/strip.h"
#include "services/clock/clock.h"
#include "services/common/text.h"

namespace lamppost::diagram {
namespace {

constexpr char kEllipsis[] = "…";

// The size of the first character of a non-empty text. An invalid byte counts as a character.
size_t FirstBytes(absl::string_view text) {
  return std::max<size_t>(1, FirstUtf8Character(text).bytes);
}

double CharacterEm(absl::string_view character) {
  const char32_t c = FirstUtf8Character(character).code_point;
  if (c >= 0x1100) return c < 0x2e80 ? 0.8 : 1.05;  // Hangul, Han and similar characters are square.
  if (c > 0x7e) return c == 0xa0 ? 0.36 : 0.68;
  const auto is_one_of = [c](absl::string_view set) {
    return set.find(static_cast<char>(c)) != absl::string_view::npos;
  };
  if (is_one_of(" .,:;'|!ijlI")) return 0.36;
  if (is_one_of("ftr()[]/\\-\"")) return 0.44;
  if (is_one_of("mwMW@%")) return 0.98;
  return c >= 'A' && c <= 'Z' ? 0.72 : 0.64;
}

// The size of the longest beginning of the text that fits.
size_t FittingBytes(absl::string_view text, double width_em) {
  size_t kept = 0;
  while (kept < text.size()) {
    const size_t bytes = FirstBytes(text.substr(kept));
    width_em -= CharacterEm(text.substr(kept, bytes));
    if (width_em < 0) break;
    kept += bytes;
  }
  return kept;
}

}  // namespace

Event MakeNote(std::string node, uint64_t counter, std::string text) {
  Event note;
  note.kind = Event::Kind::kNote;
  note.node = std::move(node);
  note.counter = counter;
  note.detail = std::move(text);
  return note;
}

std::string CounterText(uint64_t counter) {
  if (!IsHybridCounter(counter)) return absl::StrCat(counter);
  const uint64_t seconds = counter / 1'000'000;
  return absl::StrFormat("%02d:%02d:%02d.%06d", seconds / 3600 % 24, seconds / 60 % 60, seconds % 60,
                         counter % 1'000'000);
}

void InsertNote(Event note, std::vector<Event>* events) {
  const auto is_later = [&note](const Event& event) {
    if (event.node != note.node) return false;
    if (event.kind == Event::Kind::kNote && event.is_primary.has_value() && event.counter == note.counter)
      return event.unix_us >= note.unix_us;
    if (event.counter != 0) return event.counter > note.counter;
    return note.unix_us != 0 && event.unix_us > note.unix_us;  // A stop or a start has only a time.
  };
  const auto next = std::find_if(events->begin(), events->end(), is_later);
  events->insert(next, std::move(note));
}

std::string EscapeXml(absl::string_view text) {
  return absl::StrReplaceAll(
      text, {{"&", "&amp;"}, {"<", "&lt;"}, {">", "&gt;"}, {"\"", "&quot;"}, {"'", "&#39;"}});
}

std::string Markup(absl::string_view text) {
  return EscapeXml(Printable(text));
}

double WidthEm(absl::string_view text) {
  double width_em = 0;
  while (!text.empty()) {
    const size_t bytes = FirstBytes(text);
    width_em += CharacterEm(text.substr(0, bytes));
    text.remove_prefix(bytes);
  }
  return width_em;
}

std::string Fit(absl::string_view text, double width_em) {
  if (WidthEm(text) <= width_em) return std::string(text);
  size_t kept = FittingBytes(text, width_em - WidthEm(kEllipsis));
  while (kept > 0 && text[kept - 1] == ' ') --kept;
  return absl::StrCat(text.substr(0, kept), kEllipsis);
}

std::vector<std::string> Wrap(absl::string_view text, double width_em) {
  std::vector<std::string> lines;
  while (!text.empty()) {
    size_t bytes = std::max(FirstBytes(text), FittingBytes(text, width_em));
    const size_t space = text.rfind(' ', bytes);
    if (bytes < text.size() && space != text.npos && space > 0) bytes = space;
    lines.emplace_back(text.substr(0, bytes));
    text = absl::StripPrefix(text.substr(bytes), " ");
  }
  if (lines.size() > 4) {
    lines.erase(lines.begin() + 2, lines.end() - 2);
    lines[1] = Fit(lines[1] + kEllipsis, width_em);
  }
  return lines;
}

std::string CutToBytes(absl::string_view text, size_t bytes_max) {
  if (text.size() <= bytes_max) return std::string(text);
  size_t kept = 0;
  while (kept + FirstBytes(text.substr(kept)) <= bytes_max) kept += FirstBytes(text.substr(kept));
  return absl::StrCat(text.substr(0, kept), kEllipsis);
}

}  // namespace lamppost::diagram
