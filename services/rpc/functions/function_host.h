// All functions of a server: the built-in ones and those of the functions directory, with their threads and
// processes.
#ifndef LAMPPOST_SERVICES_RPC_FUNCTIONS_FUNCTION_HOST_H_
#define LAMPPOST_SERVICES_RPC_FUNCTIONS_FUNCTION_HOST_H_

#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "services/rpc/core/registry.h"
#include "services/rpc/functions/launcher.h"

namespace lamppost::rpc {

struct FunctionHostOptions {
  std::string functions_directory;  // Empty: built-in functions only.
  std::string work_directory;       // For programs; see PrepareWorkDirectory.
  std::string counter_directory;    // For the function "counter"; created on demand.
  // Called if the launcher was killed: INTERNAL (LAUNCHER_GONE). All programs are dead, their outcomes are
  // unknown, and no program can start, so the process should end. Called at most once, on a thread
  // of the host, possibly before Start returns, and not after Stop.
  std::function<void(const absl::Status&)> on_fatal_error;
};

// Creates the directory in which programs start. A program may save its params there under any name, so it
// must not be or contain one of the `protected_directories`. FAILED_PRECONDITION (DATA_DIR_UNUSABLE)
// otherwise, or if it cannot be created.
absl::Status PrepareWorkDirectory(const std::string& path,
                                  const std::vector<std::string>& protected_directories);

// Thread-safe, except for Stop.
class FunctionHost {
 public:
  using OnChange = std::function<void(std::shared_ptr<const Registry>)>;

  // `launcher` comes from Launcher::Fork, which main() must call before there is any other thread.
  // `on_change` is called after changes of the manifests, on a thread of the host and never concurrently; not
  // after Stop. An unreadable directory and invalid manifests are reported in the registry and are not
  // errors. INTERNAL (FUNCTION_HOST_FAILED): the system has no descriptors or threads left.
  static absl::StatusOr<std::unique_ptr<FunctionHost>> Start(FunctionHostOptions options, Launcher launcher,
                                                             OnChange on_change);
  ~FunctionHost();  // As Stop.
  FunctionHost(const FunctionHost&) = delete;
  FunctionHost& operator=(const FunctionHost&) = delete;

  // The present registry.
  std::shared_ptr<const Registry> registry() const;

  // Waits until no program of an earlier server with this lock file is left, and makes later servers wait for
  // the programs of this one. Call it once, before the first run. FAILED_PRECONDITION: DATA_DIR_IN_USE after
  // half a minute, or DATA_DIR_UNUSABLE.
  absl::Status AwaitEarlierPrograms(const std::string& lock_path);

  // Kills all runs, including every process of the programs after their grace period, and waits until their
  // sinks have been notified, except for programs that were lost with the launcher. Later runs finish at
  // once, with kNotStarted.
  void Stop();

 private:
  class Impl;

  explicit FunctionHost(std::unique_ptr<Impl> impl);

  std::unique_ptr<Impl> impl_;
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_FUNCTIONS_FUNCTION_HOST_H_
