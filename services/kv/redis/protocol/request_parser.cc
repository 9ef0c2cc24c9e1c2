#include "services/kv/redis/protocol/request_parser.h"

#include <algorithm>
#include <charconv>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/strip.h"
#include "services/common/error.h"
#include "services/common/reasons.h"

namespace lamppost::kv::redis {
namespace {

constexpr size_t kLineEndBytes = 2;
constexpr size_t kBytesForAnArgument = sizeof(std::string);

absl::Status ProtocolError(absl::string_view message) {
  return absl::InvalidArgumentError(absl::StrCat("Protocol error: ", message));
}

// Consumes the characters behind a backslash in double quotes, and returns the byte that they stand for.
char TakeEscaped(absl::string_view* text) {
  const bool is_hex = text->size() >= 3 && (*text)[0] == 'x' && absl::ascii_isxdigit((*text)[1]) &&
                      absl::ascii_isxdigit((*text)[2]);
  if (is_hex) {
    unsigned byte = 0;
    std::from_chars(text->data() + 1, text->data() + 3, byte, 16);
    text->remove_prefix(3);
    return static_cast<char>(byte);
  }
  const char letter = text->front();
  text->remove_prefix(1);
  const size_t index = absl::string_view("nrtba").find(letter);
  return index == absl::string_view::npos ? letter : "\n\r\t\b\a"[index];
}

// Consumes a word of an inline command. Quotes may begin within a word, but must end it. Returns nothing if
// they are unbalanced.
std::optional<std::string> TakeWord(absl::string_view* text) {
  std::string word;
  char quote = 0;
  while (!text->empty() && (quote != 0 || !absl::ascii_isspace(text->front()))) {
    const char c = text->front();
    text->remove_prefix(1);
    if (quote == 0 && (c == '"' || c == '\'')) {
      quote = c;
    } else if (quote != 0 && c == quote) {
      if (!text->empty() && !absl::ascii_isspace(text->front())) return std::nullopt;
      return word;
    } else if (c == '\\' && quote == '"' && !text->empty()) {
      word.push_back(TakeEscaped(text));
    } else if (c == '\\' && quote == '\'' && absl::ConsumePrefix(text, "'")) {
      word.push_back('\'');
    } else {
      word.push_back(c);
    }
  }
  if (quote != 0) return std::nullopt;
  return word;
}

}  // namespace

size_t BytesOf(const Request& request) {
  size_t bytes = 0;
  for (const std::string& argument : request) bytes += kBytesForAnArgument + argument.size();
  return bytes;
}

std::optional<int64_t> ParseInteger(absl::string_view text) {
  if (text == "0") return 0;
  const absl::string_view digits = absl::StripPrefix(text, "-");
  if (digits.empty() || digits.front() == '0') return std::nullopt;
  int64_t number = 0;
  const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), number);
  if (error != std::errc() || end != text.data() + text.size()) return std::nullopt;
  return number;
}

absl::StatusOr<std::optional<Request>> RequestParser::Parse(absl::string_view* input,
                                                            const RequestLimits& limits) {
  while (!input->empty()) {
    if (bytes_left_ > 0) {
      TakeArgument(input);
    } else {
      const size_t length = std::min(input->substr(0, kLineBytesMax + 1).find('\n'), input->size());
      if (line_.size() + length > kLineBytesMax)
        return ProtocolError(arguments_left_ > 0 ? "too big bulk count string" : "too big inline request");
      absl::string_view line = input->substr(0, length);
      const bool is_complete = length < input->size();
      input->remove_prefix(length + (is_complete ? 1 : 0));
      if (!is_complete || !line_.empty()) line = line_.append(line.data(), line.size());
      if (!is_complete) break;
      const absl::Status status = ParseLine(absl::StripSuffix(line, "\r"), limits);
      if (!status.ok()) return status;
      if (!line_.empty()) std::string().swap(line_);
    }
    if (arguments_left_ > 0 || bytes_left_ > 0 || request_.empty()) continue;
    bytes_ = 0;
    return std::make_optional(std::exchange(request_, {}));
  }
  return std::optional<Request>();
}

absl::Status RequestParser::ParseLine(absl::string_view line, const RequestLimits& limits) {
  if (arguments_left_ > 0) {
    if (!absl::ConsumePrefix(&line, "$"))
      return ProtocolError(absl::StrCat("expected '$', got '", line.empty() ? " " : line.substr(0, 1), "'"));
    const int64_t length = ParseInteger(line).value_or(-1);
    bytes_ += kBytesForAnArgument;
    constexpr int64_t kLengthMax = 512 << 20;  // As in Redis.
    if (length < 0 || length > kLengthMax) return ProtocolError("invalid bulk length");
    if (bytes_ + static_cast<uint64_t>(length) > limits.bytes_max)
      return InvalidInput(
          reasons::kBatchTooLarge,
          absl::StrCat("Protocol error: the request has more than the allowed ", limits.bytes_max, " bytes"));
    --arguments_left_;
    request_.emplace_back();
    bytes_left_ = static_cast<size_t>(length) + kLineEndBytes;
    return absl::OkStatus();
  }
  if (absl::ConsumePrefix(&line, "*")) {
    const std::optional<int64_t> count = ParseInteger(line);
    if (!count || *count > INT32_MAX) return ProtocolError("invalid multibulk length");
    if (std::cmp_greater(*count, limits.arguments_max))
      return ProtocolError(
          absl::StrCat("the request has more than the allowed ", limits.arguments_max, " arguments"));
    arguments_left_ = static_cast<size_t>(std::max<int64_t>(*count, 0));
    request_.reserve(std::min<size_t>(arguments_left_, 8));
    return absl::OkStatus();
  }
  while (!(line = absl::StripLeadingAsciiWhitespace(line)).empty()) {
    std::optional<std::string> word = TakeWord(&line);
    if (!word) return ProtocolError("unbalanced quotes in request");
    request_.push_back(*std::move(word));
  }
  return absl::OkStatus();
}

// Like Redis, skips the two bytes behind an argument without looking at them.
void RequestParser::TakeArgument(absl::string_view* input) {
  const size_t taken = std::min(bytes_left_, input->size());
  const size_t content = std::min(taken, bytes_left_ - std::min(bytes_left_, kLineEndBytes));
  request_.back().append(input->data(), content);
  bytes_ += content;
  bytes_left_ -= taken;
  input->remove_prefix(taken);
}

}  // namespace lamppost::kv::redis
