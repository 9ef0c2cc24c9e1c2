#include "services/rpc/functions/program_output.h"

#include <signal.h>
#include <sys/wait.h>

#include <algorithm>
#include <cstring>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/strip.h"
#include "services/common/reasons.h"
#include "services/common/text.h"
#include "services/rpc/functions/launch_messages.h"

namespace lamppost::rpc {
namespace {

constexpr size_t kMessageBytesMax = 1024;
constexpr size_t kReasonBytesMax = 63;
constexpr absl::string_view kSpaces = " \t";

bool IsReason(absl::string_view text) {
  if (text.empty() || text.size() > kReasonBytesMax ||
      !absl::ascii_isupper(static_cast<unsigned char>(text[0])))
    return false;
  return std::all_of(text.begin(), text.end(), [](char c) {
    const auto byte = static_cast<unsigned char>(c);
    return absl::ascii_isupper(byte) || absl::ascii_isdigit(byte) || c == '_';
  });
}

std::string StringOr(const Json& object, const char* name, std::string otherwise) {
  const auto found = object.find(name);
  return found != object.end() && found->is_string() ? found->get<std::string>() : std::move(otherwise);
}

std::string DescribeSignal(int signal_number) {
  const char* name = strsignal(signal_number);
  return absl::StrCat("the program was killed by signal ", signal_number, " (", name == nullptr ? "?" : name,
                      ")", signal_number == SIGKILL ? "; the host or container may be out of memory" : "");
}

}  // namespace

void LineSplitter::Add(absl::string_view bytes, const std::function<void(absl::string_view)>& take) {
  while (!bytes.empty()) {
    const size_t end = bytes.find('\n');
    const absl::string_view part = bytes.substr(0, std::min(end, line_bytes_max_ - pending_.size()));
    pending_.append(part.data(), part.size());
    bytes.remove_prefix(part.size());
    const bool ended = !bytes.empty() && bytes[0] == '\n';
    if (ended) bytes.remove_prefix(1);
    if (!ended && pending_.size() < line_bytes_max_) continue;
    const std::string line = std::exchange(pending_, std::string());
    take(line);
  }
}

void LineSplitter::Finish(const std::function<void(absl::string_view)>& take) {
  const std::string line = std::exchange(pending_, std::string());
  if (!line.empty()) take(line);
}

void TextTail::Add(absl::string_view bytes) {
  bytes_.append(bytes.data(), bytes.size());
  if (bytes_.size() > 4 * kErrorOutputBytesMax) bytes_.erase(0, bytes_.size() - 2 * kErrorOutputBytesMax);
}

std::string TextTail::Text() const {
  return Utf8Suffix(bytes_, kErrorOutputBytesMax);
}

std::optional<Progress> ParseProgress(absl::string_view line) {
  line = absl::StripAsciiWhitespace(line);
  const size_t end = std::min(line.find_first_of(kSpaces), line.size());
  const absl::string_view number = absl::StripSuffix(line.substr(0, end), "%");
  Progress progress;
  double percent = 0;
  if (number == "-") {
    progress.fraction = std::nullopt;
  } else if (absl::SimpleAtod(number, &percent) && percent == percent) {
    progress.fraction = std::clamp(percent / 100, 0.0, 1.0);
  } else {
    return std::nullopt;
  }
  progress.message = Utf8Prefix(absl::StripAsciiWhitespace(line.substr(end)), kProgressMessageBytesMax);
  return progress;
}

std::optional<Progress> ParseProgressLine(absl::string_view line) {
  if (!absl::ConsumePrefix(&line, "progress") || line.empty() ||
      kSpaces.find(line[0]) == absl::string_view::npos)
    return std::nullopt;
  return ParseProgress(line);
}

FunctionError MakeFailure(absl::string_view reason, absl::string_view message) {
  FunctionError error;
  error.reason = std::string(reason);
  error.message = Utf8Prefix(message, kMessageBytesMax);
  return error;
}

FunctionError KilledFailure() {
  return MakeFailure(kKilled, "the run was cancelled");
}

FunctionError KilledBeforeStartFailure() {
  return MakeFailure(kNotStarted, "the run was cancelled before it started");
}

std::optional<FunctionError> InexactFailure(absl::string_view text) {
  const std::optional<std::string> number = FindInexactInteger(text);
  if (!number) return std::nullopt;
  return MakeFailure(reasons::kResultNotExact,
                     absl::StrCat("the whole number ", *number,
                                  " is beyond 2^53, and would be rounded; return it as a string"));
}

RunResult OfSuccessfulProgram(RunResult result) {
  if (auto* const error = std::get_if<FunctionError>(&result))
    error->message.insert(0, "the program itself succeeded, but ");
  return result;
}

std::string OwnReason(absl::string_view reason) {
  const bool is_reserved =
      reason == kKilled || reason == kNotStarted || reason == reasons::kCancelledBeforeStart;
  return std::string(IsReason(reason) && !is_reserved ? reason : reasons::kFunctionFailed);
}

std::optional<FunctionError> ParseOwnFailure(const Json& error) {
  if (!error.is_object()) return std::nullopt;
  return MakeFailure(OwnReason(StringOr(error, "reason", "")), StringOr(error, "message", ""));
}

FunctionError FailureOf(const ProgramEnd& end) {
  if (!end.not_started.empty()) return MakeFailure(kNotStarted, end.not_started);
  if (end.exceeded == ExceededLimit::kMemory) {
    return MakeFailure(reasons::kMemoryLimit,
                       absl::StrCat("the program exceeded its memory limit of ", end.limits.memory_bytes,
                                    " bytes; raise memory_bytes_max in the manifest"));
  }
  if (end.exceeded == ExceededLimit::kCpu) {
    return MakeFailure(reasons::kCpuLimit,
                       absl::StrCat("the program exceeded its CPU time limit of ", end.limits.cpu_s,
                                    " s; raise cpu_limit in the manifest"));
  }
  if (WIFSIGNALED(end.wait_status)) {
    FunctionError error = MakeFailure(reasons::kSignal, DescribeSignal(WTERMSIG(end.wait_status)));
    error.signal = WTERMSIG(end.wait_status);
    return error;
  }
  const int code = WEXITSTATUS(end.wait_status);
  FunctionError error = MakeFailure(reasons::kExitCode, absl::StrCat("the program exited with code ", code));
  error.exit_code = code;
  return error;
}

namespace {

constexpr absl::string_view kReplacement = "\xef\xbf\xbd";

}  // namespace

std::string Utf8Prefix(absl::string_view text, size_t bytes_max) {
  std::string valid;
  while (!text.empty()) {
    const size_t bytes = FirstUtf8Character(text).bytes;
    const absl::string_view next = bytes > 0 ? text.substr(0, bytes) : kReplacement;
    if (valid.size() + next.size() > bytes_max) break;
    valid.append(next.data(), next.size());
    text.remove_prefix(bytes > 0 ? bytes : 1);
  }
  return valid;
}

std::string Utf8Suffix(absl::string_view text, size_t bytes_max) {
  if (text.size() > bytes_max) {
    text.remove_prefix(text.size() - bytes_max);
    // Skips the rest of a character that was cut.
    for (int i = 0; i < 3 && !text.empty() && (static_cast<unsigned char>(text[0]) & 0xc0) == 0x80; ++i) {
      text.remove_prefix(1);
    }
  }
  // An invalid byte becomes three bytes.
  std::string valid = Utf8Prefix(text, 3 * bytes_max);
  if (valid.size() <= bytes_max) return valid;
  size_t cut = valid.size() - bytes_max;
  while (cut < valid.size() && (static_cast<unsigned char>(valid[cut]) & 0xc0) == 0x80) ++cut;
  return valid.substr(cut);
}

}  // namespace lamppost::rpc
