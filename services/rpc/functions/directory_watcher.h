// Watches the state of a directory, on its own thread.
//
// The watcher compares the state every second. This finds every change, also behind symbolic links, on
// network file systems, and while the directory is missing. Events of inotify only make it compare earlier.
#ifndef LAMPPOST_SERVICES_RPC_FUNCTIONS_DIRECTORY_WATCHER_H_
#define LAMPPOST_SERVICES_RPC_FUNCTIONS_DIRECTORY_WATCHER_H_

#include <functional>
#include <memory>
#include <string>
#include <thread>
#include <utility>

#include "absl/status/statusor.h"

namespace lamppost::rpc {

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

#endif  // LAMPPOST_SERVICES_RPC_FUNCTIONS_DIRECTORY_WATCHER_H_
