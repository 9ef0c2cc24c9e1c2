#include "services/kv/redis/protocol/reply.h"

#include <array>
#include <charconv>
#include <cmath>

#include "absl/strings/str_cat.h"

namespace lamppost::kv::redis {

void Reply::Header(char type, int64_t number) {
  std::array<char, 24> line = {type};
  char* end = std::to_chars(line.data() + 1, line.data() + line.size() - 2, number).ptr;
  *end++ = '\r';
  *end++ = '\n';
  out_->append(line.data(), end);
}

void Reply::Simple(absl::string_view text) {
  absl::StrAppend(out_, "+", text, "\r\n");
}

void Reply::Error(absl::string_view text) {
  ++errors_;
  out_->push_back('-');
  for (const char c : text) out_->push_back(c == '\r' || c == '\n' ? ' ' : c);
  out_->append("\r\n");
}

void Reply::Bulk(absl::string_view bytes) {
  is_too_large_ |= out_->size() - start_ + bytes.size() > bytes_max_;
  if (is_too_large_) return;
  Header('$', static_cast<int64_t>(bytes.size()));
  absl::StrAppend(out_, bytes, "\r\n");
}

void Reply::Double(double number) {
  const bool is_plain = number == 0 || (std::abs(number) >= 1e-4 && std::abs(number) < 1e17);
  std::array<char, 32> digits;
  const char* const end = std::to_chars(digits.begin(), digits.end(), number,
                                        is_plain ? std::chars_format::fixed : std::chars_format::scientific)
                              .ptr;
  Decimal(absl::string_view(digits.data(), end - digits.data()));
}

void Reply::Decimal(absl::string_view text) {
  if (version_ == Resp::k2) return Bulk(text);
  absl::StrAppend(out_, ",", text, "\r\n");
}

void Reply::Boolean(bool value) {
  if (version_ == Resp::k2) return Integer(value ? 1 : 0);
  out_->append(value ? "#t\r\n" : "#f\r\n");
}

void Reply::BigNumber(absl::string_view digits) {
  if (version_ == Resp::k2) return Bulk(digits);
  absl::StrAppend(out_, "(", digits, "\r\n");
}

void Reply::Verbatim(absl::string_view text, absl::string_view format) {
  if (version_ == Resp::k2) return Bulk(text);
  Header('=', static_cast<int64_t>(format.size() + 1 + text.size()));
  absl::StrAppend(out_, format, ":", text, "\r\n");
}

void Reply::Array(size_t size, absl::string_view elements) {
  is_too_large_ |= out_->size() - start_ + elements.size() > bytes_max_;
  if (is_too_large_) return;
  Array(size);
  out_->append(elements.data(), elements.size());
}

void Reply::Map(size_t pairs) {
  if (version_ == Resp::k2) return Array(2 * pairs);
  Header('%', static_cast<int64_t>(pairs));
}

void Reply::Clear() {
  out_->resize(start_);
  is_too_large_ = false;
  errors_ = 0;
}

}  // namespace lamppost::kv::redis
