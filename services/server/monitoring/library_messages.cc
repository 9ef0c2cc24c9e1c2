#include "services/server/monitoring/library_messages.h"

#include <string>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/string_view.h"
#include "absl/time/clock.h"
#include "services/common/error.h"
#include "services/common/log.h"
#include "services/common/reasons.h"
#include "services/security/gate.h"
#include "third_party/compat/library_log.h"

namespace lamppost {
namespace {

// The libraries' info messages are for their own developers. They recover from errors that are not fatal, or
// the status of a call reports them.
LogLevel LevelOf(absl::LogSeverity severity) {
  if (severity == absl::LogSeverity::kInfo) return LogLevel::kDebug;
  return severity == absl::LogSeverity::kFatal ? LogLevel::kError : LogLevel::kWarn;
}

// Returns the error in gRPC's message about a failed TLS handshake, or an empty string for other messages.
std::string HandshakeError(absl::string_view message) {
  if (!absl::StartsWith(message, "Handshake failed")) return "";
  if (absl::StrContains(message, "wrong version number") || absl::StrContains(message, "http request"))
    return "the other side does not use TLS";
  const size_t colons = message.rfind("::");  // "…:SSL routines::certificate verify failed."
  return std::string(message.substr(colons == absl::string_view::npos ? 0 : colons + 2));
}

// True once an hour for the same text.
bool IsNew(absl::string_view reason, absl::string_view text) {
  static auto* const log = new security::RefusalLog;  // Global, like the libraries' messages.
  const absl::Status message = MakeError(absl::StatusCode::kUnauthenticated, reason, text);
  return log->Judge("", message, absl::Now()) == security::RefusalLog::Verdict::kLog;
}

void LogHandshakeError(absl::string_view error) {
  if (!IsNew(reasons::kTlsHandshakeFailed, error)) return;
  Log(LogLevel::kWarn, "a TLS handshake failed; not logged again for an hour", {{"error", error}});
}

void LogLibraryMessage(const LibraryMessage& message) {
  if (const std::string error = HandshakeError(message.text); !error.empty()) return LogHandshakeError(error);
  const LogLevel level = LevelOf(message.severity);
  const absl::string_view file = message.path.substr(message.path.rfind('/') + 1);  // npos + 1 is 0.
  if (level != LogLevel::kDebug && !IsNew("LIBRARY", absl::StrCat(file, ":", message.line))) return;
  const bool is_protobuf = absl::StrContains(message.path, "google/protobuf/");
  Log(level,
      absl::StrCat("message from ", is_protobuf ? "Protocol Buffers" : "gRPC",
                   level == LogLevel::kDebug ? "" : "; this source line is not logged again for an hour"),
      {{"text", message.text}, {"file", file}, {"line", message.line}});
}

}  // namespace

void SendLibraryMessagesToLog() {
  SetLibraryLogHandler(&LogLibraryMessage);
}

}  // namespace lamppost
