#include "services/rpc/functions/functions_directory.h"

#include <dirent.h>
#include <fcntl.h>
#include <poll.h>
#include <sys/eventfd.h>
#include <sys/inotify.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cerrno>
#include <cmath>
#include <cstddef>
#include <cstdlib>
#include <cstring>
#include <optional>
#include <utility>
#include <vector>

#include "absl/cleanup/cleanup.h"
#include "absl/strings/ascii.h"
#include "absl/strings/escaping.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "absl/strings/strip.h"
#include "services/common/error.h"
#include "services/common/log.h"
#include "services/common/process.h"
#include "services/rpc/functions/program_runner.h"

namespace lamppost::rpc {
namespace {

constexpr absl::string_view kPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
constexpr size_t kWordsMax = 256;
constexpr size_t kVariablesMax = 256;
constexpr uint64_t kMemoryBytesMin = uint64_t{8} << 20;
constexpr uint64_t kNumberMax = uint64_t{1} << 50;

absl::Status Invalid(absl::string_view message) {
  return MakeError(absl::StatusCode::kInvalidArgument, "MANIFEST_INVALID", message);
}

// Reads the members of the manifest one by one and keeps the first error.
class Reader {
 public:
  explicit Reader(const Json& manifest) : left_(manifest) {}

  std::optional<Json> Take(const char* name) {
    const auto found = left_.find(name);
    if (found == left_.end()) return std::nullopt;
    Json value = std::move(*found);
    left_.erase(found);
    return value;
  }

  void String(const char* name, std::string* value) {
    const std::optional<Json> given = Take(name);
    if (!given) return;
    if (!given->is_string()) return Refuse(absl::StrCat(name, ": must be a string"));
    *value = given->get<std::string>();
  }

  bool Bool(const char* name) {
    const std::optional<Json> given = Take(name);
    if (given && !given->is_boolean()) Refuse(absl::StrCat(name, ": must be true or false"));
    return given && given->is_boolean() && given->get<bool>();
  }

  // Returns true if the member is present.
  template <typename T>
  bool Number(const char* name, T* value) {
    const std::optional<Json> given = Take(name);
    if (!given) return false;
    const double number = given->is_number() ? given->get<double>() : -1;
    if (number < 0 || number > static_cast<double>(kNumberMax) || std::trunc(number) != number) {
      Refuse(absl::StrCat(name, ": must be a whole number, 0 or more"));
    } else {
      *value = static_cast<T>(number);
    }
    return true;
  }

  void Refuse(std::string message) {
    if (status_.ok()) status_ = Invalid(message);
  }

  // Reports unknown members first, because one of them may be a misspelling of a missing one.
  absl::Status Finish() const {
    if (left_.empty()) return status_;
    return Invalid(absl::StrCat("\"", absl::Utf8SafeCHexEscape(left_.begin().key()),
                                "\" is unknown; docs/functions.md lists all members"));
  }

 private:
  Json left_;
  absl::Status status_;
};

bool IsVariableName(const std::string& name) {
  if (name.empty() || absl::ascii_isdigit(static_cast<unsigned char>(name[0]))) return false;
  for (const char c : name) {
    if (!absl::ascii_isalnum(static_cast<unsigned char>(c)) && c != '_') return false;
  }
  return true;
}

void ReadCommand(Reader* reader, std::vector<std::string>* command) {
  const std::optional<Json> given = reader->Take("command");
  if (!given) return reader->Refuse("command: is required; it lists the program and its arguments");
  if (!given->is_array() || given->empty() || given->size() > kWordsMax)
    return reader->Refuse(absl::StrCat("command: must be a list of 1 to ", kWordsMax, " strings"));
  for (const Json& word : *given) {
    if (!word.is_string()) return reader->Refuse("command: must be a list of strings");
    command->push_back(word.get<std::string>());
    if (absl::StrContains(command->back(), '\0'))
      return reader->Refuse("command: a word contains a NUL byte");
  }
  if (command->front().empty()) reader->Refuse("command: the program's name is empty");
}

void ReadEnvironment(Reader* reader, std::vector<std::string>* environment) {
  const std::optional<Json> given = reader->Take("environment");
  if (!given) return;
  if (!given->is_object() || given->size() > kVariablesMax)
    return reader->Refuse(
        absl::StrCat("environment: must be an object of at most ", kVariablesMax, " strings"));
  for (const auto& [name, value] : given->items()) {
    const std::string shown = absl::Utf8SafeCHexEscape(name);
    if (!IsVariableName(name))
      return reader->Refuse(absl::StrCat("environment: \"", shown, "\" is not a valid variable name"));
    if (absl::StartsWith(name, "LAMPPOST_"))
      return reader->Refuse(
          absl::StrCat("environment: ", shown, ": names that begin with LAMPPOST_ are reserved"));
    if (!value.is_string() || absl::StrContains(value.get_ref<const std::string&>(), '\0'))
      return reader->Refuse(absl::StrCat("environment: ", shown, ": must be a string without NUL bytes"));
    environment->push_back(absl::StrCat(name, "=", value.get_ref<const std::string&>()));
  }
}

void ReadMode(Reader* reader, Manifest* manifest) {
  std::string mode = "process";
  reader->String("mode", &mode);
  if (mode == "worker") {
    manifest->mode = Manifest::Mode::kWorker;
  } else if (mode != "process") {
    reader->Refuse("mode: must be \"process\" or \"worker\"");
  }
}

void ReadResult(Reader* reader, Manifest* manifest) {
  std::string result = "json";
  reader->String("result", &result);
  if (result == "text") {
    manifest->result = ResultFormat::kText;
    if (manifest->mode == Manifest::Mode::kWorker) reader->Refuse("result: must be \"json\" for a worker");
  } else if (result != "json") {
    reader->Refuse("result: must be \"json\" or \"text\"");
  }
}

void ReadSpec(Reader* reader, FunctionSpec* spec) {
  // Derives the name from the file name alone, so that no manifest can replace the function of another one.
  std::string name = spec->name;
  reader->String("name", &name);
  if (name != spec->name)
    reader->Refuse(
        absl::StrCat("name: must be the file's name without .json, \"", absl::CHexEscape(spec->name), "\""));
  reader->String("description", &spec->description);
  if (reader->Bool("idempotent")) spec->repeat = Repeat::kIdempotent;
  std::string when_abandoned = "finish";
  reader->String("when_abandoned", &when_abandoned);
  if (when_abandoned == "kill") {
    spec->when_abandoned = WhenAbandoned::kKill;
  } else if (when_abandoned != "finish") {
    reader->Refuse("when_abandoned: must be \"finish\" or \"kill\"");
  }
  reader->Number("abandon_grace_ms", &spec->abandon_grace_ms);
  reader->Number("time_limit_ms", &spec->time_limit_ms);
  reader->Number("concurrency_max", &spec->concurrency_max);
  reader->Number("queue_max", &spec->queue_max);
  reader->Number("result_bytes_max", &spec->result_bytes_max);
}

void ReadLimits(Reader* reader, Manifest* manifest) {
  ProgramLimits& limits = manifest->program.limits;
  // Java and Node let garbage fill up to a quarter of the available memory, so a fixed default would end
  // programs that need little.
  if (!reader->Number("memory_bytes_max", &limits.memory_bytes)) limits.memory_bytes = AllowedBytes() / 2;
  if (limits.memory_bytes < kMemoryBytesMin)
    reader->Refuse(absl::StrCat("memory_bytes_max: must be at least ", kMemoryBytesMin));
  if (!reader->Number("cpu_limit_s", &limits.cpu_s)) return;
  if (limits.cpu_s == 0) reader->Refuse("cpu_limit_s: must be at least 1");
  if (manifest->mode == Manifest::Mode::kWorker) reader->Refuse("cpu_limit_s: is not available for workers");
}

}  // namespace

absl::StatusOr<Manifest> ParseManifest(absl::string_view text, const std::string& file,
                                       const std::string& directory) {
  const absl::StatusOr<Json> json = ParseJson(text, kManifestBytesMax);
  if (!json.ok()) return Invalid(json.status().message());
  if (!json->is_object()) return Invalid("a manifest must be a JSON object");
  Manifest manifest;
  manifest.spec.source = file;
  manifest.spec.name = std::string(absl::StripSuffix(file, ".json"));
  manifest.program.directory = directory;
  Reader reader(*json);
  ReadSpec(&reader, &manifest.spec);
  ReadMode(&reader, &manifest);
  ReadResult(&reader, &manifest);
  ReadCommand(&reader, &manifest.program.command);
  ReadLimits(&reader, &manifest);
  std::vector<std::string>& environment = manifest.program.environment;
  ReadEnvironment(&reader, &environment);
  const Json params = reader.Take("params").value_or(Json{{"type", "object"}});
  if (absl::Status status = reader.Finish(); !status.ok()) return status;
  absl::StatusOr<std::shared_ptr<const ParamsSchema>> schema = ParamsSchema::Compile(params);
  if (!schema.ok()) return Invalid(absl::StrCat("params: ", schema.status().message()));
  manifest.params = *std::move(schema);
  const auto add_unless_given = [&](absl::string_view name, absl::string_view value) {
    const std::string start = absl::StrCat(name, "=");
    for (const std::string& variable : environment) {
      if (absl::StartsWith(variable, start)) return;
    }
    environment.push_back(absl::StrCat(start, value));
  };
  add_unless_given("PATH", kPath);
  add_unless_given("LANG", "C.UTF-8");
  if (const char* home = std::getenv("HOME"); home != nullptr) add_unless_given("HOME", home);
  environment.push_back(absl::StrCat("LAMPPOST_FUNCTION=", manifest.spec.name));
  if (manifest.mode == Manifest::Mode::kProcess) environment.push_back("LAMPPOST_PROGRESS_FD=3");
  return manifest;
}

absl::StatusOr<std::string> FindCommand(const std::string& word, const std::string& directory) {
  std::vector<std::string> places;
  if (absl::StartsWith(word, "/")) {
    places = {word};
  } else if (absl::StrContains(word, '/')) {
    places = {absl::StrCat(directory, "/", absl::StripPrefix(word, "./"))};
  } else {
    for (const absl::string_view each : absl::StrSplit(kPath, ':'))
      places.push_back(absl::StrCat(each, "/", word));
  }
  absl::Status status = MakeError(absl::StatusCode::kNotFound, "COMMAND_UNUSABLE",
                                  absl::StrCat("command: cannot find ", word, " in ", kPath));
  for (const std::string& path : places) {
    struct stat facts = {};
    std::string problem;
    if (stat(path.c_str(), &facts) != 0) {
      if (places.size() > 1 && errno == ENOENT) continue;
      problem = std::strerror(errno);
    } else if (!S_ISREG(facts.st_mode)) {
      problem = "is not a file";
    } else if (access(path.c_str(), X_OK) != 0) {
      problem = "is not executable (chmod +x)";
    } else {
      return path;
    }
    status = MakeError(absl::StatusCode::kFailedPrecondition, "COMMAND_UNUSABLE",
                       absl::StrCat("command: ", path, ": ", problem));
  }
  return status;
}

namespace {

absl::Status Unreadable(int error) {
  return MakeError(absl::StatusCode::kFailedPrecondition, "MANIFEST_UNREADABLE", std::strerror(error));
}

absl::StatusOr<std::string> ReadManifest(const std::string& path) {
  // Non-blocking, in case the path is a pipe.
  const int fd = open(path.c_str(), O_RDONLY | O_CLOEXEC | O_NONBLOCK);
  if (fd < 0) return Unreadable(errno);
  const auto closing = absl::MakeCleanup([fd] { close(fd); });
  struct stat facts = {};
  if (fstat(fd, &facts) != 0) return Unreadable(errno);
  if (!S_ISREG(facts.st_mode))
    return MakeError(absl::StatusCode::kFailedPrecondition, "MANIFEST_UNREADABLE", "is not a file");
  std::string text(kManifestBytesMax + 1, '\0');
  size_t bytes = 0;
  while (bytes < text.size()) {
    const ssize_t got = read(fd, text.data() + bytes, text.size() - bytes);
    if (got < 0 && errno != EINTR) return Unreadable(errno);
    if (got == 0) break;
    if (got > 0) bytes += static_cast<size_t>(got);
  }
  text.resize(bytes);
  return text;
}

// Returns a text that changes whenever the file changes.
std::string FileSignature(const std::string& path) {
  struct stat facts = {};
  if (stat(path.c_str(), &facts) != 0) return "none";
  return absl::StrCat(facts.st_dev, ":", facts.st_ino, ":", facts.st_size, ":", facts.st_ctim.tv_sec, ".",
                      facts.st_ctim.tv_nsec, ":", facts.st_mode);
}

// Returns the names of the manifests in order, or an error.
absl::StatusOr<std::set<std::string>> ManifestsIn(const std::string& path) {
  DIR* const directory = opendir(path.c_str());
  if (directory == nullptr) return Unreadable(errno);
  std::set<std::string> files;
  while (const dirent* entry = readdir(directory)) {
    const absl::string_view name = entry->d_name;
    if (!absl::StartsWith(name, ".") && absl::EndsWith(name, ".json")) files.insert(std::string(name));
  }
  closedir(directory);
  return files;
}

}  // namespace

FunctionsDirectory::Contents FunctionsDirectory::Load() {
  Contents contents;
  used_paths_.clear();
  absl::StatusOr<std::set<std::string>> files = ManifestsIn(path_);
  if (!files.ok()) {
    contents.problems.push_back(
        {path_, absl::StrCat("cannot read the directory: ", files.status().message())});
    files = std::set<std::string>();
  }
  std::map<std::string, Loaded> loaded;
  for (const std::string& file : *files) {
    if (loaded.size() >= kManifestsMax) {
      contents.problems.push_back({file, absl::StrCat("there are more than ", kManifestsMax, " manifests")});
      break;
    }
    const auto before = loaded_.find(file);
    absl::StatusOr<Loaded> now = LoadFile(file, before == loaded_.end() ? nullptr : &before->second);
    if (!now.ok()) {
      contents.problems.push_back({file, std::string(now.status().message())});
      continue;
    }
    contents.functions.push_back(now->function);
    loaded[file] = *std::move(now);
  }
  loaded_ = std::move(loaded);
  return contents;
}

std::string FunctionsDirectory::State() const {
  // Starts from the known files, so that a lack of descriptors for the listing does not look like a change.
  std::set<std::string> paths = used_paths_;
  for (const std::string& file : ManifestsIn(path_).value_or(std::set<std::string>()))
    paths.insert(absl::StrCat(path_, "/", file));
  std::string state = access(path_.c_str(), R_OK) == 0 ? "readable" : "unreadable";
  for (const std::string& path : paths) absl::StrAppend(&state, "\n", path, " ", FileSignature(path));
  return state;
}

absl::StatusOr<FunctionsDirectory::Loaded> FunctionsDirectory::LoadFile(const std::string& file,
                                                                        const Loaded* before) {
  const std::string manifest_path = absl::StrCat(path_, "/", file);
  used_paths_.insert(manifest_path);
  absl::StatusOr<std::string> text = ReadManifest(manifest_path);
  if (!text.ok()) return text.status();
  absl::StatusOr<Manifest> manifest = ParseManifest(*text, file, path_);
  if (!manifest.ok()) return manifest.status();
  Loaded loaded;
  loaded.signature = *std::move(text);
  std::vector<std::string>& command = manifest->program.command;
  for (const std::string& word : command) {
    const bool is_program_path = word == command.front() && absl::StrContains(word, '/');
    if (!is_program_path && !absl::StartsWith(word, "./")) continue;
    const std::string used = absl::StartsWith(word, "/") ? word : absl::StrCat(path_, "/", word);
    used_paths_.insert(used);
    absl::StrAppend(&loaded.signature, "\n", FileSignature(used));
  }
  absl::StatusOr<std::string> path = FindCommand(command.front(), path_);
  if (!path.ok()) return path.status();
  absl::StrAppend(&loaded.signature, "\n", *path);
  command.front() = *std::move(path);
  const bool same = before != nullptr && before->signature == loaded.signature;
  loaded.function = same ? before->function : Make(*std::move(manifest));
  return loaded;
}

Registry::FunctionPtr FunctionsDirectory::Make(Manifest manifest) const {
  auto function = std::make_shared<Function>();
  if (manifest.mode == Manifest::Mode::kWorker) {
    WorkerOptions options;
    options.workers_max = manifest.spec.concurrency_max;
    function->runnable = std::make_shared<WorkerRunnable>(host_, std::move(manifest.program), options);
  } else {
    function->runnable =
        std::make_shared<ProcessRunnable>(host_, std::move(manifest.program), manifest.result);
  }
  function->spec = std::move(manifest.spec);
  function->params = std::move(manifest.params);
  return function;
}

namespace {

// Without IN_MODIFY, because a file is incomplete while it is being written.
constexpr uint32_t kEvents = IN_CLOSE_WRITE | IN_CREATE | IN_DELETE | IN_MOVED_FROM | IN_MOVED_TO |
                             IN_ATTRIB | IN_DELETE_SELF | IN_MOVE_SELF | IN_ONLYDIR;
constexpr int kQuietWaitsMax = 20;  // Limits the wait if a file changes all the time.

}  // namespace

absl::StatusOr<std::unique_ptr<DirectoryWatcher>> DirectoryWatcher::Start(std::string path, Hooks hooks) {
  std::unique_ptr<DirectoryWatcher> watcher(new DirectoryWatcher(std::move(path), std::move(hooks)));
  watcher->stop_fd_ = eventfd(0, EFD_CLOEXEC);
  if (watcher->stop_fd_ < 0) {
    return MakeError(absl::StatusCode::kInternal, "WATCHER_FAILED",
                     absl::StrCat("eventfd: ", std::strerror(errno)));
  }
  watcher->inotify_fd_ = inotify_init1(IN_CLOEXEC | IN_NONBLOCK);
  if (watcher->inotify_fd_ < 0) {
    Log(LogLevel::kWarn, "cannot watch the functions directory with inotify; changes take up to a second",
        {{"error", std::strerror(errno)}});
  }
  watcher->thread_ = std::thread([raw = watcher.get()] { raw->Loop(); });
  return watcher;
}

DirectoryWatcher::~DirectoryWatcher() {
  Stop();
  if (inotify_fd_ >= 0) close(inotify_fd_);
  if (stop_fd_ >= 0) close(stop_fd_);
}

void DirectoryWatcher::Stop() {
  if (!thread_.joinable()) return;
  const uint64_t one = 1;
  [[maybe_unused]] const ssize_t written = write(stop_fd_, &one, sizeof(one));
  thread_.join();
}

void DirectoryWatcher::Loop() {
  std::optional<std::string> reported;
  do {
    RenewWatch();
    std::string state = hooks_.state();
    for (int i = 0; i < kQuietWaitsMax; ++i) {
      // Also waits without a change, so that events of other files cannot keep this thread busy.
      if (!Wait(kQuietMs, -1)) return;
      if (state == reported) break;
      const std::string before = std::exchange(state, hooks_.state());
      if (state == before) break;
    }
    if (state != reported) {
      reported = std::move(state);
      hooks_.changed();
    }
  } while (Wait(kCheckIntervalMs - kQuietMs, inotify_fd_));
}

// Watches the directory that is now at the path, and discards the events so far.
void DirectoryWatcher::RenewWatch() {
  if (inotify_fd_ < 0) return;
  const int before = std::exchange(watch_, inotify_add_watch(inotify_fd_, path_.c_str(), kEvents));
  if (before >= 0 && before != watch_) inotify_rm_watch(inotify_fd_, before);
  char events[16 * 1024];
  while (read(inotify_fd_, events, sizeof(events)) > 0) {
  }
}

// Waits until the time has passed or wake_fd (-1: none) is readable. Returns false if the watcher should
// stop.
bool DirectoryWatcher::Wait(int time_ms, int wake_fd) const {
  pollfd fds[] = {{stop_fd_, POLLIN, 0}, {wake_fd, POLLIN, 0}};
  poll(fds, 2, time_ms);
  return fds[0].revents == 0;
}

}  // namespace lamppost::rpc
