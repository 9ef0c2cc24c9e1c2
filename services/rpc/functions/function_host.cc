#include "services/rpc/functions/function_host.h"

#include <fcntl.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>
#include <filesystem>
#include <optional>
#include <system_error>
#include <utility>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/strings/str_cat.h"
#include "absl/synchronization/mutex.h"
#include "absl/time/clock.h"
#include "absl/time/time.h"
#include "services/common/error.h"
#include "services/common/log.h"
#include "services/common/reasons.h"
#include "services/rpc/core/registry.h"
#include "services/rpc/functions/builtin_definition.h"
#include "services/rpc/functions/builtin_pool.h"
#include "services/rpc/functions/builtins.h"
#include "services/rpc/functions/directory_watcher.h"
#include "services/rpc/functions/functions_directory.h"
#include "services/rpc/functions/program_host.h"

namespace lamppost::rpc {
namespace {

constexpr size_t kBuiltInThreads = 16;  // Concurrent runs of built-in functions.

std::filesystem::path AbsolutePath(const std::string& path) {
  std::error_code error;
  return std::filesystem::absolute(path, error).lexically_normal();
}

// True if `inner` is `outer` or lies below it, as it is written or with its links resolved.
bool IsWithin(const std::string& inner, const std::string& outer) {
  std::error_code error;
  for (std::filesystem::path path : {AbsolutePath(inner), std::filesystem::weakly_canonical(inner, error)}) {
    for (;; path = path.parent_path()) {
      if (std::filesystem::equivalent(path, outer, error)) return true;
      if (!path.has_relative_path()) break;
    }
  }
  return false;
}

// Returns a descriptor that has locked the file. The errors are those of AwaitEarlierPrograms.
absl::StatusOr<int> LockPrograms(const std::string& path) {
  const absl::Time deadline = absl::Now() + absl::Seconds(30);
  for (;;) {
    const int fd = open(path.c_str(), O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (fd >= 0 && flock(fd, LOCK_EX | LOCK_NB) == 0) return fd;
    const int error = errno;
    if (fd >= 0) close(fd);
    if (error != EWOULDBLOCK) {
      return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kDataDirUnusable,
                       absl::StrCat("cannot lock ", path, ": ", std::strerror(error)));
    }
    if (absl::Now() >= deadline) {
      return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kDataDirInUse,
                       absl::StrCat("programs of the previous server are still running; terminate the "
                                    "children of the processes that have ",
                                    path, " open"));
    }
    absl::SleepFor(absl::Milliseconds(10));
  }
}

bool SameProblems(const Registry& a, const Registry& b) {
  if (a.problems().size() != b.problems().size()) return false;
  for (size_t i = 0; i < a.problems().size(); ++i) {
    if (a.problems()[i].file != b.problems()[i].file || a.problems()[i].message != b.problems()[i].message)
      return false;
  }
  return true;
}

void LogRegistry(const Registry& registry) {
  for (const FunctionProblem& problem : registry.problems())
    Log(LogLevel::kWarn, "cannot load a function", {{"file", problem.file}, {"problem", problem.message}});
  Log(LogLevel::kInfo, "functions loaded",
      {{"count", registry.functions().size()}, {"problems", registry.problems().size()}});
}

}  // namespace

absl::Status PrepareWorkDirectory(const std::string& path,
                                  const std::vector<std::string>& protected_directories) {
  const auto unusable = [&](absl::string_view why) {
    return MakeError(
        absl::StatusCode::kFailedPrecondition, reasons::kDataDirUnusable,
        absl::StrCat("programs cannot start in ", path, ": ", why, "; choose another --data-dir"));
  };
  std::error_code error;
  std::filesystem::create_directories(std::filesystem::path(path).parent_path(), error);
  if (error) return unusable(error.message());
  if (mkdir(path.c_str(), 0700) != 0 && errno != EEXIST) return unusable(std::strerror(errno));
  if (!std::filesystem::is_directory(path, error)) return unusable("it is not a directory");
  for (const std::string& each : protected_directories) {
    if (IsWithin(each, path)) return unusable(absl::StrCat("the files that they save could change ", each));
  }
  return absl::OkStatus();
}

class FunctionHost::Impl {
 public:
  Impl(FunctionHostOptions options, Launcher launcher, OnChange on_change)
      : options_(std::move(options)), launcher_(std::move(launcher)), on_change_(std::move(on_change)) {}
  ~Impl() { Stop(); }

  absl::Status Start() {
    absl::StatusOr<std::unique_ptr<ProgramHost>> programs =
        ProgramHost::Start(launcher_.fd(), [this] { ReportLauncherGone(); });
    if (!programs.ok()) return HostFailed(programs.status());
    programs_ = *std::move(programs);
    pool_ = std::make_shared<BuiltInPool>(kBuiltInThreads);
    if (absl::Status status = MakeBuiltIns(); !status.ok()) return status;
    if (options_.functions_directory.empty()) {
      SetRegistry(MakeRegistry({}));
      return absl::OkStatus();
    }
    const std::string path = AbsolutePath(options_.functions_directory);
    directory_.emplace(path, AbsolutePath(options_.work_directory), programs_);
    SetRegistry(MakeRegistry(directory_->Load()));
    LogRegistry(*registry());
    return Watch(path);
  }

  std::shared_ptr<const Registry> registry() const {
    absl::MutexLock lock(&mu_);
    return registry_;
  }

  absl::Status AwaitEarlierPrograms(const std::string& lock_path) {
    const absl::StatusOr<int> fd = LockPrograms(lock_path);
    if (fd.ok() && !programs_->Post([this, fd = *fd] { programs_->Hold(fd); })) close(*fd);
    return fd.status();
  }

  void Stop() {
    if (watcher_ != nullptr) watcher_->Stop();
    if (pool_ != nullptr) pool_->Stop();
    if (programs_ != nullptr) programs_->Stop();
  }

 private:
  static absl::Status HostFailed(const absl::Status& status) {
    return MakeError(absl::StatusCode::kInternal, reasons::kFunctionHostFailed, status.message());
  }

  void SetRegistry(std::shared_ptr<const Registry> registry) {
    absl::MutexLock lock(&mu_);
    registry_ = std::move(registry);
  }

  void ReportLauncherGone() const {
    if (!options_.on_fatal_error) return;
    options_.on_fatal_error(MakeError(absl::StatusCode::kInternal, reasons::kLauncherGone,
                                      "the process that starts programs has been killed"));
  }

  absl::Status MakeBuiltIns() {
    std::vector<BuiltIn> builtins = PlainBuiltIns();
    builtins.push_back(CounterBuiltIn(options_.counter_directory));
    for (BuiltIn& each : builtins) {
      absl::StatusOr<Registry::FunctionPtr> function = MakeFunction(std::move(each), pool_);
      if (!function.ok()) return HostFailed(function.status());
      builtins_.push_back(*std::move(function));
    }
    return absl::OkStatus();
  }

  absl::Status Watch(const std::string& path) {
    DirectoryWatcher::Hooks hooks;
    hooks.state = [this] { return directory_->State(); };
    hooks.changed = [this] { Reload(); };
    absl::StatusOr<std::unique_ptr<DirectoryWatcher>> watcher =
        DirectoryWatcher::Start(path, std::move(hooks));
    if (!watcher.ok()) return HostFailed(watcher.status());
    watcher_ = *std::move(watcher);
    return absl::OkStatus();
  }

  // Runs on the watcher's thread, which is the only user of the directory after the start.
  void Reload() {
    const std::shared_ptr<const Registry> before = registry();
    std::shared_ptr<const Registry> now = MakeRegistry(directory_->Load());
    if (now->functions() == before->functions() && SameProblems(*now, *before)) return;
    LogRegistry(*now);
    SetRegistry(now);
    if (on_change_) on_change_(std::move(now));
  }

  std::shared_ptr<const Registry> MakeRegistry(FunctionsDirectory::Contents contents) const {
    auto registry = std::make_shared<Registry>();
    for (const Registry::FunctionPtr& each : builtins_) {
      const absl::Status status = registry->Add(each);
      if (!status.ok()) registry->AddProblem({each->spec.name, std::string(status.message())});
    }
    for (const Registry::FunctionPtr& each : contents.functions) {
      const absl::Status status = registry->Add(each);
      if (!status.ok()) registry->AddProblem({each->spec.source, std::string(status.message())});
    }
    for (FunctionProblem& problem : contents.problems) registry->AddProblem(std::move(problem));
    return registry;
  }

  const FunctionHostOptions options_;
  const Launcher launcher_;
  const OnChange on_change_;
  // Shared with the functions, which may outlive this object.
  std::shared_ptr<ProgramHost> programs_;
  std::shared_ptr<BuiltInPool> pool_;
  std::vector<Registry::FunctionPtr> builtins_;
  std::optional<FunctionsDirectory> directory_;
  std::unique_ptr<DirectoryWatcher> watcher_;
  mutable absl::Mutex mu_;
  std::shared_ptr<const Registry> registry_ ABSL_GUARDED_BY(mu_);
};

absl::StatusOr<std::unique_ptr<FunctionHost>> FunctionHost::Start(FunctionHostOptions options,
                                                                  Launcher launcher, OnChange on_change) {
  auto impl = std::make_unique<Impl>(std::move(options), std::move(launcher), std::move(on_change));
  if (absl::Status status = impl->Start(); !status.ok()) return status;
  return std::unique_ptr<FunctionHost>(new FunctionHost(std::move(impl)));
}

FunctionHost::FunctionHost(std::unique_ptr<Impl> impl) : impl_(std::move(impl)) {}

FunctionHost::~FunctionHost() = default;

std::shared_ptr<const Registry> FunctionHost::registry() const {
  return impl_->registry();
}

absl::Status FunctionHost::AwaitEarlierPrograms(const std::string& lock_path) {
  return impl_->AwaitEarlierPrograms(lock_path);
}

void FunctionHost::Stop() {
  impl_->Stop();
}

}  // namespace lamppost::rpc
