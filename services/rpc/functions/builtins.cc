#include "services/rpc/functions/builtins.h"

#include <fcntl.h>
#include <openssl/evp.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/sysinfo.h>
#include <sys/utsname.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <chrono>
#include <cmath>
#include <cstring>
#include <exception>
#include <filesystem>
#include <optional>
#include <system_error>
#include <utility>

#include "absl/cleanup/cleanup.h"
#include "absl/strings/ascii.h"
#include "absl/strings/escaping.h"
#include "absl/strings/str_cat.h"
#include "absl/time/time.h"
#include "services/common/error.h"
#include "services/common/text.h"
#include "services/rpc/functions/program_output.h"

namespace lamppost::rpc {
namespace {

FunctionError Failed(std::string reason, absl::string_view message) {
  FunctionError error;
  error.reason = reason.empty() ? "FUNCTION_FAILED" : std::move(reason);
  error.message = Utf8Prefix(message, kErrorOutputBytesMax);
  return error;
}

}  // namespace

FunctionContext::Waited FunctionContext::WaitFor(uint64_t ms) {
  constexpr uint64_t kMsMax = uint64_t{365} * 24 * 3600 * 1000;
  const absl::Duration wait = absl::Milliseconds(static_cast<int64_t>(std::min(ms, kMsMax)));
  return cancelled_.WaitForNotificationWithTimeout(wait) ? Waited::kCancelled : Waited::kAll;
}

void FunctionContext::ReportProgress(double fraction, absl::string_view message) {
  Progress progress;
  if (!std::isnan(fraction)) progress.fraction = std::clamp(fraction, 0.0, 1.0);
  progress.message = Utf8Prefix(message, kProgressMessageBytesMax);
  sink_->Progressed(request_.run, std::move(progress));
}

struct BuiltInPool::Run {
  Run(std::shared_ptr<const BuiltInHandler> handler_in, RunRequest request, RunSink* sink)
      : handler(std::move(handler_in)), context(std::move(request), sink) {}

  const std::shared_ptr<const BuiltInHandler> handler;
  FunctionContext context;
};

BuiltInPool::BuiltInPool(size_t threads) {
  for (size_t i = 0; i < std::max<size_t>(threads, 1); ++i) threads_.emplace_back([this] { Work(); });
}

BuiltInPool::~BuiltInPool() {
  Stop();
}

void BuiltInPool::Start(std::shared_ptr<const BuiltInHandler> handler, RunRequest request, RunSink* sink) {
  const RunId id = request.run;
  {
    absl::MutexLock lock(&mu_);
    if (!stopped_) {
      auto run = std::make_shared<Run>(std::move(handler), std::move(request), sink);
      runs_.emplace(id, run);
      waiting_.push_back(std::move(run));
      return;
    }
  }
  sink->Finished(id, KilledFailure());
}

void BuiltInPool::Kill(RunId run) {
  absl::MutexLock lock(&mu_);
  const auto found = runs_.find(run);
  if (found == runs_.end()) return;
  FunctionContext& context = found->second->context;
  if (!context.Cancelled()) context.cancelled_.Notify();
}

void BuiltInPool::Stop() {
  {
    absl::MutexLock lock(&mu_);
    stopped_ = true;
    for (const auto& [id, run] : runs_) {
      if (!run->context.Cancelled()) run->context.cancelled_.Notify();
    }
  }
  for (std::thread& thread : threads_) thread.join();
  threads_.clear();
}

void BuiltInPool::Work() {
  for (;;) {
    std::shared_ptr<Run> run;
    {
      absl::MutexLock lock(&mu_);
      const auto ready = [this]()
                             ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_) { return stopped_ || !waiting_.empty(); };
      mu_.Await(absl::Condition(&ready));
      if (waiting_.empty()) return;
      run = std::move(waiting_.front());
      waiting_.pop_front();
    }
    RunResult result = RunOne(*run);
    const RunId id = run->context.request_.run;
    {
      absl::MutexLock lock(&mu_);
      runs_.erase(id);
    }
    run->context.sink_->Finished(id, std::move(result));
  }
}

RunResult BuiltInPool::RunOne(Run& run) {
  FunctionContext& context = run.context;
  if (context.Cancelled()) return KilledFailure();
  // Handlers may throw, because libraries that they use may.
  try {
    const absl::StatusOr<Json> result = (*run.handler)(context);
    if (result.ok()) return MakeResult(*result, context.request_.result_bytes_max);
    if (context.Cancelled()) return KilledFailure();
    return Failed(ErrorReason(result.status()), result.status().message());
  } catch (const std::exception& error) {
    return Failed("", absl::StrCat("the function threw an exception: ", error.what()));
  } catch (...) {
    return Failed("", "the function threw an exception");
  }
}

namespace {

class BuiltInRunnable final : public Runnable {
 public:
  BuiltInRunnable(BuiltInHandler handler, std::shared_ptr<BuiltInPool> pool)
      : handler_(std::make_shared<const BuiltInHandler>(std::move(handler))), pool_(std::move(pool)) {}

  void Start(RunRequest request, RunSink* sink) override { pool_->Start(handler_, std::move(request), sink); }
  void Kill(RunId run) override { pool_->Kill(run); }

 private:
  const std::shared_ptr<const BuiltInHandler> handler_;
  const std::shared_ptr<BuiltInPool> pool_;
};

}  // namespace

absl::StatusOr<std::shared_ptr<const Function>> MakeFunction(BuiltIn builtin,
                                                             std::shared_ptr<BuiltInPool> pool) {
  auto params = ParamsSchema::Compile(std::move(builtin.schema));
  if (!params.ok()) return params.status();
  auto function = std::make_shared<Function>();
  function->spec = std::move(builtin.spec);
  function->params = *std::move(params);
  function->runnable = std::make_shared<BuiltInRunnable>(std::move(builtin.handler), std::move(pool));
  return function;
}

namespace {

using Result = absl::StatusOr<Json>;

constexpr uint64_t kQuickMs = 5000;
constexpr int64_t kSleepMsMax = 3600 * 1000;
constexpr int64_t kProgressEveryMs = 100;

// JSON has no infinity.
Result Finite(double number) {
  if (std::isfinite(number)) return Json(number);
  return MakeError(absl::StatusCode::kOutOfRange, "RESULT_OUT_OF_RANGE",
                   "the result exceeds the range of a double");
}

Result Sum(FunctionContext&, const std::vector<double>& numbers) {
  double sum = 0;
  for (const double number : numbers) sum += number;
  return Finite(sum);
}

Result Reverse(FunctionContext&, absl::string_view text) {
  std::string reversed(text.size(), ' ');
  size_t end = text.size();
  while (!text.empty()) {
    const size_t bytes = std::max<size_t>(FirstUtf8Character(text).bytes, 1);
    end -= bytes;
    std::copy_n(text.begin(), bytes, reversed.begin() + static_cast<std::ptrdiff_t>(end));
    text.remove_prefix(bytes);
  }
  return Json(std::move(reversed));
}

Result Hash(FunctionContext&, const std::string& text) {
  unsigned char digest[EVP_MAX_MD_SIZE];
  unsigned int bytes = 0;
  if (EVP_Digest(text.data(), text.size(), digest, &bytes, EVP_sha256(), nullptr) != 1)
    return MakeError(absl::StatusCode::kInternal, "HASH_FAILED", "OpenSSL has no SHA-256");
  return Json(absl::BytesToHexString(absl::string_view(reinterpret_cast<const char*>(digest), bytes)));
}

Result Sleep(FunctionContext& call, int64_t ms, const std::optional<std::string>& fail) {
  for (int64_t slept_ms = 0; slept_ms < ms;) {
    const int64_t step_ms = std::min(ms - slept_ms, std::max(kProgressEveryMs, ms / 100));
    if (call.WaitFor(static_cast<uint64_t>(step_ms)) == FunctionContext::Waited::kCancelled)
      return absl::CancelledError(absl::StrCat("cancelled after ", slept_ms, " ms"));
    slept_ms += step_ms;
    call.ReportProgress(static_cast<double>(slept_ms) / static_cast<double>(ms),
                        absl::StrCat("slept ", slept_ms, " ms"));
  }
  if (fail) return MakeError(absl::StatusCode::kUnknown, "SLEPT_BADLY", *fail);
  return Json({{"slept_ms", ms}});
}

Result Uptime(std::chrono::steady_clock::time_point start) {
  struct sysinfo info = {};
  sysinfo(&info);
  const auto up = std::chrono::steady_clock::now() - start;
  return Json({{"server_ms", std::chrono::duration_cast<std::chrono::milliseconds>(up).count()},
               {"host_s", static_cast<int64_t>(info.uptime)}});
}

Result Host(FunctionContext&) {
  utsname name = {};
  uname(&name);
  struct sysinfo info = {};
  sysinfo(&info);
  const auto bytes = [&](uint64_t units) { return units * info.mem_unit; };
  const double load_1m = static_cast<double>(info.loads[0]) / (1 << SI_LOAD_SHIFT);
  return Json({{"hostname", name.nodename},
               {"system", name.sysname},
               {"kernel", name.release},
               {"machine", name.machine},
               {"cpus", sysconf(_SC_NPROCESSORS_ONLN)},
               {"memory_bytes", bytes(info.totalram)},
               {"memory_free_bytes", bytes(info.freeram)},
               {"load_1m", std::round(load_1m * 100) / 100},
               {"pid", getpid()}});
}

std::vector<BuiltIn> TextBuiltIns() {
  std::vector<BuiltIn> builtins;
  builtins.push_back(
      Define("reverse", "Reverses the characters of a text.", Param<std::string>{"text", "The text."})
          .Idempotent()
          .TimeLimitMs(kQuickMs)
          .ConcurrencyMax(64)
          .Runs(Reverse));
  builtins.push_back(Define("uppercase", "Converts the letters a to z to upper case.",
                            Param<std::string>{"text", "The text."})
                         .Idempotent()
                         .TimeLimitMs(kQuickMs)
                         .ConcurrencyMax(64)
                         .Runs([](FunctionContext&, const std::string& text) -> Result {
                           return Json(absl::AsciiStrToUpper(text));
                         }));
  builtins.push_back(Define("hash", "Returns the SHA-256 of a UTF-8 text in hexadecimal digits.",
                            Param<std::string>{"text", "The text."})
                         .Idempotent()
                         .TimeLimitMs(kQuickMs)
                         .ConcurrencyMax(64)
                         .Runs(Hash));
  return builtins;
}

std::vector<BuiltIn> NumberBuiltIns() {
  std::vector<BuiltIn> builtins;
  builtins.push_back(Define("add", "Adds two numbers.", Param<double>{"a", "The first number."},
                            Param<double>{"b", "The second number."})
                         .Idempotent()
                         .TimeLimitMs(kQuickMs)
                         .ConcurrencyMax(64)
                         .QueueMax(10'000)
                         .Runs([](FunctionContext&, double a, double b) { return Finite(a + b); }));
  builtins.push_back(
      Define("sum", "Adds any number of numbers.", Param<std::vector<double>>{"numbers", "The numbers."})
          .Idempotent()
          .TimeLimitMs(kQuickMs)
          .ConcurrencyMax(64)
          .Runs(Sum));
  return builtins;
}

std::vector<BuiltIn> ServerBuiltIns() {
  std::vector<BuiltIn> builtins;
  builtins.push_back(Define("echo", "Returns its params.")
                         .WithAnyParams()
                         .Idempotent()
                         .TimeLimitMs(kQuickMs)
                         .ConcurrencyMax(64)
                         .QueueMax(10'000)
                         .Runs([](FunctionContext& call) -> Result { return call.params(); }));
  builtins.push_back(
      Define(
          "sleep", "Waits and reports its progress. Ends early if it is cancelled.",
          Param<int64_t>{"ms", "The time in milliseconds.", {{"minimum", 0}, {"maximum", kSleepMsMax}}},
          Param<std::optional<std::string>>{"fail", "Fail with this message (SLEPT_BADLY) after the wait."})
          .Idempotent()
          .CancelledWhenAbandoned()
          .TimeLimitMs(static_cast<uint64_t>(kSleepMsMax) + kQuickMs)
          .ConcurrencyMax(32)
          .Runs(Sleep));
  builtins.push_back(
      Define("uptime", "Returns the uptime of the server and of its host.")
          .Idempotent()
          .TimeLimitMs(kQuickMs)
          .Runs([start = std::chrono::steady_clock::now()](FunctionContext&) { return Uptime(start); }));
  builtins.push_back(Define("host", "Describes the host: name, kernel, processors, memory and load.")
                         .Idempotent()
                         .TimeLimitMs(kQuickMs)
                         .Runs(Host));
  return builtins;
}

}  // namespace

std::vector<BuiltIn> PlainBuiltIns() {
  std::vector<BuiltIn> builtins = ServerBuiltIns();
  for (BuiltIn& each : TextBuiltIns()) builtins.push_back(std::move(each));
  for (BuiltIn& each : NumberBuiltIns()) builtins.push_back(std::move(each));
  return builtins;
}

namespace {

constexpr off_t kLineBytes = 37;  // A request id and a newline.
constexpr size_t kNameBytesMax = 64;

absl::Status Unavailable(absl::string_view message, int error) {
  return MakeError(absl::StatusCode::kUnavailable, "COUNTER_UNAVAILABLE",
                   absl::StrCat(message, error == 0 ? "" : ": ", error == 0 ? "" : std::strerror(error)));
}

bool IsName(absl::string_view name) {
  if (name.empty() || name.size() > kNameBytesMax) return false;
  for (const char c : name) {
    const auto byte = static_cast<unsigned char>(c);
    if (!absl::ascii_islower(byte) && !absl::ascii_isdigit(byte) && c != '_' && c != '-') return false;
  }
  return true;
}

// Appends the line durably and returns the number of lines.
absl::StatusOr<Json> Append(int fd, const std::string& line) {
  struct stat facts = {};
  while (flock(fd, LOCK_EX) != 0) {
    if (errno != EINTR) return Unavailable("cannot lock the counter", errno);
  }
  if (fstat(fd, &facts) != 0) return Unavailable("cannot read the size of the counter", errno);
  // A crash during a write leaves an incomplete line. The call of that line was never answered.
  const off_t whole = facts.st_size / kLineBytes * kLineBytes;
  if (facts.st_size != whole && ftruncate(fd, whole) != 0)
    return Unavailable("cannot repair the counter", errno);
  const ssize_t written = pwrite(fd, line.data(), line.size(), whole);
  if (written != static_cast<ssize_t>(line.size()) || fdatasync(fd) != 0) {
    const int error = written < 0 || written == static_cast<ssize_t>(line.size()) ? errno : ENOSPC;
    [[maybe_unused]] const int truncated = ftruncate(fd, whole);
    return Unavailable("cannot write to the counter", error);
  }
  return Json({{"count", whole / kLineBytes + 1}});
}

absl::StatusOr<Json> Count(const std::string& directory, const RequestId& id, const std::string& name) {
  if (!IsName(name)) {
    return MakeError(absl::StatusCode::kInvalidArgument, "NAME_INVALID",
                     "a counter's name must have 1 to 64 characters of a-z 0-9 _ -");
  }
  if (directory.empty()) return Unavailable("this server has no counter directory", 0);
  std::error_code error;
  std::filesystem::create_directories(directory, error);
  if (error) return Unavailable("cannot create the counter directory", error.value());
  const std::string path = absl::StrCat(directory, "/", name);
  const int fd = open(path.c_str(), O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0644);
  if (fd < 0) return Unavailable("cannot open the counter", errno);
  const auto closing = absl::MakeCleanup([fd] { close(fd); });  // Also releases the lock.
  return Append(fd, absl::StrCat(ToString(id), "\n"));
}

}  // namespace

BuiltIn CounterBuiltIn(std::string directory) {
  return Define("counter", "Increments a counter and stores the request id of each increment.",
                Param<std::string>{"name", "The name of the counter: 1 to 64 characters of a-z 0-9 _ -."})
      .TimeLimitMs(10'000)
      .ConcurrencyMax(16)
      .QueueMax(10'000)
      .Runs([directory = std::move(directory)](FunctionContext& call, const std::string& name) {
        return Count(directory, call.request_id(), name);
      });
}

}  // namespace lamppost::rpc
