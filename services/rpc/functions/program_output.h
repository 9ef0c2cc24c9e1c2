// Parses the output of programs: lines, progress, the end of a stream, and failures.
//
// Not thread-safe, except for the free functions.
#ifndef LAMPPOST_SERVICES_RPC_FUNCTIONS_PROGRAM_OUTPUT_H_
#define LAMPPOST_SERVICES_RPC_FUNCTIONS_PROGRAM_OUTPUT_H_

#include <cstddef>
#include <functional>
#include <optional>
#include <string>

#include "absl/strings/string_view.h"
#include "services/rpc/core/function.h"
#include "services/rpc/core/json.h"
#include "services/rpc/functions/program_host.h"

namespace lamppost::rpc {

// An error quotes at most this many bytes of a program's invalid output.
inline constexpr size_t kShownOutputBytesMax = 60;

// The format of a successful program's standard output.
enum class ResultFormat {
  kJson,
  kText,  // UTF-8 text, possibly empty. The result is a JSON string without the final newline.
  kNone,  // A log of any length and encoding. The result is null.
};

// Splits a stream of bytes into lines, without their newlines.
class LineSplitter {
 public:
  // Longer lines are split.
  explicit LineSplitter(size_t line_bytes_max) : line_bytes_max_(line_bytes_max) {}

  void Add(absl::string_view bytes, const std::function<void(absl::string_view line)>& take);
  // Forwards the last line if it has no newline.
  void Finish(const std::function<void(absl::string_view line)>& take);
  // The size of the present incomplete line.
  size_t pending_bytes() const { return pending_.size(); }

 private:
  const size_t line_bytes_max_;
  std::string pending_;
};

// Keeps the end of a text of any length.
class TextTail {
 public:
  void Add(absl::string_view bytes);
  // At most kErrorOutputBytesMax; valid UTF-8.
  std::string Text() const;

 private:
  std::string bytes_;
};

// Parses "PERCENT [MESSAGE]", as in "40 reading" or "40%", with "-" for an unknown percentage. Returns
// nothing for any other line.
std::optional<Progress> ParseProgress(absl::string_view line);
// Parses "progress PERCENT [MESSAGE]".
std::optional<Progress> ParseProgressLine(absl::string_view line);

// Parses a failure that the function reports: {"reason": "NO_SUCH_CITY", "message": "…"}. An invalid reason
// becomes FUNCTION_FAILED. Returns nothing unless `error` is an object.
std::optional<FunctionError> ParseOwnFailure(const Json& error);

FunctionError MakeFailure(absl::string_view reason, absl::string_view message);
// The failure of a run that Runnable::Kill or a shutdown has ended.
FunctionError KilledFailure();
// The same for a run that has not started by then: kNotStarted.
FunctionError KilledBeforeStartFailure();
// Returns RESULT_NOT_EXACT if the JSON text has an integer beyond 2^53.
std::optional<FunctionError> InexactFailure(absl::string_view text);
// Returns the result unchanged, or else says in its error that only the result is at fault. A caller must not
// conclude that the work was not done.
RunResult OfSuccessfulProgram(RunResult result);
// Returns a function's own reason, or FUNCTION_FAILED if it is invalid or reserved for the server.
std::string OwnReason(absl::string_view reason);

// The failure of a program that did not exit with code 0: kNotStarted, MEMORY_LIMIT, CPU_LIMIT,
// EXIT_CODE or SIGNAL.
FunctionError FailureOf(const ProgramEnd& end);

// Makes text from programs safe to store and display: valid UTF-8 of limited size. Pure and thread-safe.

// Returns the beginning or the end of the text: whole characters, at most bytes_max bytes, with U+FFFD for
// invalid bytes.
std::string Utf8Prefix(absl::string_view text, size_t bytes_max);
std::string Utf8Suffix(absl::string_view text, size_t bytes_max);

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_FUNCTIONS_PROGRAM_OUTPUT_H_
