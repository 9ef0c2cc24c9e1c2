// The functions directory, with a manifest NAME.json for each function, and its programs.
//
// Not thread-safe.
#ifndef LAMPPOST_SERVICES_RPC_FUNCTIONS_FUNCTIONS_DIRECTORY_H_
#define LAMPPOST_SERVICES_RPC_FUNCTIONS_FUNCTIONS_DIRECTORY_H_

#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <thread>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/rpc/core/function.h"
#include "services/rpc/functions/launcher.h"
#include "services/rpc/functions/program_host.h"
#include "services/rpc/functions/program_output.h"

namespace lamppost::rpc {

// A function's manifest: a JSON file with its program and its properties.
//
//   {"command": ["./weather.py"], "description": "Tomorrow's weather.", "idempotent": true,
//    "params": {"type": "object", "properties": {"city": {"type": "string"}}}}

inline constexpr size_t kManifestBytesMax = 64 * 1024;

struct Manifest {
  enum class Mode { kProcess, kWorker };

  FunctionSpec spec;
  Mode mode = Mode::kProcess;
  ResultFormat result = ResultFormat::kJson;
  std::shared_ptr<const ParamsSchema> params;
  ProgramSpec program;  // The first word of the command is unresolved; see FindCommand.
};

// Parses the manifest of the function that `file` names, without its ".json". INVALID_ARGUMENT
// (MANIFEST_INVALID): the message describes the error and its position.
absl::StatusOr<Manifest> ParseManifest(absl::string_view text, const std::string& file,
                                       const std::string& directory);

// Resolves a command. With a slash, it is relative to the directory; otherwise it is searched in the PATH of
// programs. NOT_FOUND or FAILED_PRECONDITION (COMMAND_UNUSABLE): it does not exist or is not executable.
absl::StatusOr<std::string> FindCommand(const std::string& word, const std::string& directory);

inline constexpr size_t kManifestsMax = 1000;

class FunctionsDirectory {
 public:
  struct Contents {
    std::vector<Registry::FunctionPtr> functions;  // By file name.
    std::vector<FunctionProblem> problems;         // Of other files, or of the directory itself.
  };

  // `path` is absolute.
  FunctionsDirectory(std::string path, std::shared_ptr<ProgramHost> host)
      : path_(std::move(path)), host_(std::move(host)) {}

  // Loads the present contents. A function whose manifest and program are unchanged is the same object as
  // before, so that its workers and counters survive. Ignores hidden files.
  Contents Load();

  // Returns a text that changes whenever Load may return other contents. Follows symbolic links, and reads no
  // file.
  std::string State() const;

 private:
  struct Loaded {
    std::string signature;  // Of the manifest's text and the program's files.
    Registry::FunctionPtr function;
  };

  absl::StatusOr<Loaded> LoadFile(const std::string& file, const Loaded* before);
  Registry::FunctionPtr Make(Manifest manifest) const;

  const std::string path_;
  const std::shared_ptr<ProgramHost> host_;
  std::map<std::string, Loaded> loaded_;  // By file name.
  std::set<std::string> used_paths_;      // The manifests and programs of the last Load, also missing ones.
};

// Watches the state of a directory, on its own thread.
//
// The watcher compares the state every second. This finds every change, also behind symbolic links, on
// network file systems, and while the directory is missing. Events of inotify only make it compare earlier.
class DirectoryWatcher {
 public:
  // Both run on the watcher's thread.
  struct Hooks {
    std::function<std::string()> state;
    // Called when the state has changed and then stayed the same for kQuietMs, or keeps changing.
    std::function<void()> changed;
  };

  static constexpr int kQuietMs = 50;
  static constexpr int kCheckIntervalMs = 1000;

  // Also calls `changed` once at the start, so that no change after Start is missed. INTERNAL
  // (WATCHER_FAILED): the system has no descriptors left.
  static absl::StatusOr<std::unique_ptr<DirectoryWatcher>> Start(std::string path, Hooks hooks);
  ~DirectoryWatcher();  // As Stop.
  DirectoryWatcher(const DirectoryWatcher&) = delete;
  DirectoryWatcher& operator=(const DirectoryWatcher&) = delete;

  // Returns once no hook is running, and none will be called.
  void Stop();

 private:
  DirectoryWatcher(std::string path, Hooks hooks) : path_(std::move(path)), hooks_(std::move(hooks)) {}

  void Loop();
  void RenewWatch();
  bool Wait(int time_ms, int wake_fd) const;

  const std::string path_;
  const Hooks hooks_;
  int inotify_fd_ = -1;
  int stop_fd_ = -1;
  int watch_ = -1;
  std::thread thread_;
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_FUNCTIONS_FUNCTIONS_DIRECTORY_H_
