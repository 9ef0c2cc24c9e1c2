// The watch command.
#include "clients/cli/keys/watch_command.h"

#include <signal.h>
#include <spawn.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#include <atomic>
#include <cerrno>
#include <cstdint>
#include <cstring>
#include <filesystem>
#include <optional>
#include <string>
#include <system_error>
#include <thread>
#include <vector>

#include "absl/strings/str_cat.h"
#include "clients/cli/context/context.h"
#include "clients/cli/io/files.h"
#include "clients/cli/io/json_output.h"
#include "clients/cli/io/program.h"
#include "clients/cli/io/text_output.h"
#include "clients/cli/keys/commands.h"
#include "clients/cli/keys/conflict_commands.h"
#include "clients/cli/keys/key_commands.h"
#include "clients/cpp/watcher.h"
#include "services/common/clock_proto.h"
#include "services/common/error.h"
#include "services/common/host.h"
#include "services/common/reasons.h"
#include "services/common/signal_waiter.h"
#include "services/common/text.h"

namespace lamppost::cli {
namespace {

// The minimum time between two updates of the progress file. Each update waits for the disk.
constexpr int64_t kStoreIntervalMs = 200;

kv::v1::WatchEvent Abridged(kv::v1::WatchEvent event) {
  if (event.has_value()) Abridge(event.mutable_value());
  if (event.has_conflict()) Abridge(event.mutable_conflict());
  return event;
}

// The progress of a watch, in memory and in the file of --session.
class WatchProgressFile {
 public:
  WatchProgressFile(std::string path, WatchStart start, client::TimeSource* time)
      : path_(std::move(path)), start_(start), time_(time) {}

  // Returns the session from which to resume, or nullopt if there is no earlier watch. If the file contains
  // an empty session, the earlier watch was to start from the beginning but has reported no event, so this
  // one also starts from the beginning.
  absl::StatusOr<std::optional<kv::v1::Session>> Open() {
    if (path_.empty()) return std::nullopt;
    std::error_code missing;
    const uintmax_t size = std::filesystem::file_size(path_, missing);
    absl::StatusOr<kv::v1::Session> session = OpenSessionFile(path_);
    if (!session.ok()) return session.status();
    if (session->version_vector_size() == 0 && (missing || size == 0)) return std::nullopt;
    reached_ = *session;
    start_ = WatchStart::kBeginning;
    return std::optional<kv::v1::Session>(*std::move(session));
  }

  const kv::v1::Session& reached() const { return reached_; }
  // Records that the watch has reported all events up to this session. Updates the file now and then.
  absl::Status Advance(const kv::v1::Session& session) {
    if (session.version_vector_size() == 0 && start_ != WatchStart::kBeginning) return absl::OkStatus();
    // Most messages of an idle watch change nothing.
    if (stored_ms_ == 0 || session.SerializeAsString() != reached_.SerializeAsString()) is_stored_ = false;
    reached_ = session;
    return time_->NowMs() - stored_ms_ < kStoreIntervalMs ? absl::OkStatus() : Store();
  }
  absl::Status Store() {
    if (path_.empty() || is_stored_) return absl::OkStatus();
    is_stored_ = true;
    stored_ms_ = time_->NowMs();
    return AddToSessionFile(path_, reached_);
  }

 private:
  const std::string path_;
  WatchStart start_;
  client::TimeSource* const time_;
  kv::v1::Session reached_;
  bool is_stored_ = true;
  int64_t stored_ms_ = 0;
};

// Prints the events of a watch, or runs the command of --exec for each of them.
class EventHandler {
 public:
  EventHandler(Context* context, client::Watcher* watcher, WatchProgressFile* progress)
      : context_(context), watcher_(watcher), progress_(progress) {}

  // Handles all events until the watch ends. Returns OK, or the error that ended the watch.
  absl::Status Run() {
    absl::Status status;
    while (status.ok() && !IsDone() && watcher_->Next()) {
      size_t done = 0;
      status = HandleAll(watcher_->message(), &done);
      const absl::Status stored =
          progress_->Advance(client::SessionAfter(progress_->reached(), watcher_->message(), done));
      if (status.ok()) status = stored;
    }
    if (status.ok()) status = watcher_->status();
    const absl::Status stored = progress_->Store();
    return status.ok() ? stored : status;
  }

  // Ends the watch without another event. Thread-safe.
  void Stop() {
    is_stopped_ = true;
    watcher_->Stop();
  }
  // The number of handled events.
  uint64_t handled() const { return handled_; }

 private:
  // Also returns true if the output has been closed.
  bool IsDone() const {
    return is_stopped_ || handled_ == context_->arguments().limit || !context_->io().out->good();
  }

  // Sets `done` to the number of events that were handled.
  absl::Status HandleAll(const kv::v1::WatchResponse& message, size_t* done) {
    for (const kv::v1::WatchEvent& event : message.events()) {
      if (IsDone()) break;
      if (absl::Status status = Handle(event); !status.ok()) return status;
      ++*done;
      ++handled_;
    }
    return absl::OkStatus();
  }

  absl::Status Handle(const kv::v1::WatchEvent& event) {
    const Arguments& arguments = context_->arguments();
    if (!arguments.exec.empty()) return RunEventCommand(arguments.exec, event);
    const Io& io = context_->io();
    const bool abridges = AbridgesValues(io, arguments.format);
    *io.out << FormatEvent(abridges ? Abridged(event) : event, arguments.format, io.out_colour) << std::flush;
    return absl::OkStatus();
  }

  Context* const context_;
  client::Watcher* const watcher_;
  WatchProgressFile* const progress_;
  uint64_t handled_ = 0;
  std::atomic<bool> is_stopped_{false};
};

client::WatchOptions OptionsOf(Context* context) {
  const Arguments& arguments = context->arguments();
  client::WatchOptions options;
  (arguments.watch_scope == WatchScope::kPrefix ? options.prefix : options.key) = arguments.prefix;
  if (arguments.watch_scope == WatchScope::kConflicts) options.subject = client::WatchSubject::kConflicts;
  if (arguments.scan_content == ScanContent::kKeysOnly) options.content = client::WatchContent::kKeysOnly;
  if (arguments.watch_start == WatchStart::kBeginning) options.session.emplace();
  options.timeout_ms = context->RemainingMs();
  options.on_stalled = [context](const absl::Status& status) {
    *context->io().err << "lamppost: the watch is interrupted, retrying: " << Printable(status.message())
                       << std::endl;
  };
  return options;
}

std::string NewWatchHint(const Arguments& arguments) {
  if (arguments.watch_scope == WatchScope::kConflicts)
    return "run 'lamppost conflicts' to see all conflicts, and start a new watch";
  const std::string& file = arguments.watch_file;
  return absl::StrCat(file.empty() ? "" : absl::StrCat("remove ", file, " and "),
                      "start a new watch with --from-beginning");
}

// Reports the end of the watch and returns the exit code. Reaching --timeout is a success, unless --limit
// asks for more events.
int Conclude(Context* context, const absl::Status& status, uint64_t handled, bool by_signal) {
  const bool is_timeout_expected = ErrorReason(status) == reasons::kTimeout && !context->arguments().limit;
  const bool is_command_interrupted = by_signal && ErrorReason(status) == reasons::kCommandFailed;
  if (status.ok() || is_timeout_expected || is_command_interrupted) return kExitDone;
  Failure failure;
  failure.status = status;
  failure.details["events"] = handled;
  if (ErrorReason(status) == reasons::kWatchTooOld || ErrorReason(status) == reasons::kSessionLost)
    failure.hint = NewWatchHint(context->arguments());
  return context->Report(failure);
}

std::string EventLine(const kv::v1::WatchEvent& event) {
  Json object = {{"event", EventName(event)}, {"key", event.key()}};
  AddValue(event.value(), &object);
  object["version"] = TimestampJson(event.version());
  if (event.has_expires_at()) object["expires_at"] = TimeText(event.expires_at());
  return absl::StrCat(Line(object), "\n");
}

absl::Status CommandError(absl::string_view what) {
  return MakeError(absl::StatusCode::kUnavailable, reasons::kCommandFailed, what);
}

// The standard input of the command: a file in memory. Writing to a pipe would block if the command does not
// read it.
class InputFile {
 public:
  InputFile() : fd_(memfd_create("lamppost-event", MFD_CLOEXEC)) {}
  ~InputFile() {
    if (fd_ >= 0) close(fd_);
  }
  InputFile(const InputFile&) = delete;
  InputFile& operator=(const InputFile&) = delete;

  bool Fill(const std::string& bytes) {
    return fd_ >= 0 && WriteAll(fd_, bytes) && lseek(fd_, 0, SEEK_SET) == 0;
  }
  int fd() const { return fd_; }

 private:
  const int fd_;
};

// Returns 0 or an error number.
int Spawn(const std::string& command, const kv::v1::WatchEvent& event, int input, pid_t* child) {
  posix_spawn_file_actions_t files;
  posix_spawnattr_t attributes;
  posix_spawn_file_actions_init(&files);
  posix_spawnattr_init(&attributes);
  posix_spawn_file_actions_adddup2(&files, input, STDIN_FILENO);
  sigset_t none;
  sigemptyset(&none);
  sigset_t usual;
  sigemptyset(&usual);
  for (const int signal : {SIGINT, SIGTERM, SIGPIPE}) sigaddset(&usual, signal);
  posix_spawnattr_setsigmask(&attributes, &none);
  posix_spawnattr_setsigdefault(&attributes, &usual);
  posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF);
  std::vector<std::string> words = {"sh", "-c", command};
  std::vector<std::string> environment =
      EnvironmentWith({{"LAMPPOST_EVENT", EventName(event)},
                       {"LAMPPOST_KEY", event.key()},
                       {"LAMPPOST_VERSION", ToString(FromProto(event.version()))}});
  const int error = posix_spawn(child, "/bin/sh", &files, &attributes, Pointers(&words).data(),
                                Pointers(&environment).data());
  posix_spawn_file_actions_destroy(&files);
  posix_spawnattr_destroy(&attributes);
  return error;
}

}  // namespace

int RunWatch(Context* context) {
  SignalWaiter signals;  // Before gRPC starts threads.
  const auto client = context->MakeClient();
  const Arguments& arguments = context->arguments();
  WatchProgressFile progress(arguments.watch_file, arguments.watch_start, &context->time());
  client::WatchOptions options = OptionsOf(context);
  const auto from = progress.Open();
  if (!from.ok()) return context->ReportUsage(from.status().message());
  if (*from) options.session = **from;
  client::Watcher watcher(client.get(), std::move(options));
  EventHandler handler(context, &watcher, &progress);
  absl::Status status;
  std::thread reader([&] {
    status = handler.Run();
    signals.Wake();
  });
  const bool by_signal = signals.Wait() == SignalWaiter::Woken::kBySignal;
  if (by_signal) handler.Stop();
  reader.join();
  return Conclude(context, status, handler.handled(), by_signal);
}

const char* EventName(const kv::v1::WatchEvent& event) {
  return event.deleted() ? "delete" : "put";
}

std::string FormatEvent(const kv::v1::WatchEvent& event, OutputFormat format, Colour colour) {
  if (event.has_conflict()) return FormatConflict(event.conflict(), format, colour);
  if (format == OutputFormat::kJson) return EventLine(event);
  const bool raw = format == OutputFormat::kRaw;
  const std::string value = raw ? RawValue(event.value()) : ShownValue(event.value());
  if (raw) {
    return event.has_value() ? absl::StrCat(EventName(event), "\t", event.key(), "\t", value, "\n")
                             : absl::StrCat(EventName(event), "\t", event.key(), "\n");
  }
  std::string line = absl::StrCat(
      event.deleted() ? Styled("delete", Style::kBusy, colour) : Styled("put   ", Style::kGood, colour), "  ",
      Printable(event.key()));
  if (event.has_value()) absl::StrAppend(&line, "  ", Printable(value));
  return absl::StrCat(line, "  ", Printable(ToString(FromProto(event.version()))), "\n");
}

absl::Status RunEventCommand(const std::string& command, const kv::v1::WatchEvent& event) {
  InputFile input;
  if (!input.Fill(RawValue(event.value()))) {
    return CommandError(absl::StrCat("cannot store the input of the command: ", strerror(errno)));
  }
  pid_t child = 0;
  if (const int error = Spawn(command, event, input.fd(), &child); error != 0) {
    return CommandError(absl::StrCat("cannot start the command: ", strerror(error)));
  }
  int status = 0;
  while (waitpid(child, &status, 0) < 0) {
    if (errno != EINTR) return CommandError(absl::StrCat("cannot wait for the command: ", strerror(errno)));
  }
  if (WIFEXITED(status) && WEXITSTATUS(status) == 0) return absl::OkStatus();
  const std::string how = WIFEXITED(status) ? absl::StrCat("exited with code ", WEXITSTATUS(status))
                                            : absl::StrCat("was terminated by signal ", WTERMSIG(status));
  return MakeError(absl::StatusCode::kAborted, reasons::kCommandFailed,
                   absl::StrCat("the command ", how, " on ", EventName(event), " of ", event.key(),
                                ", version ", ToString(FromProto(event.version()))));
}

}  // namespace lamppost::cli
