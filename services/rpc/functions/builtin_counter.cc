// The built-in function "counter", which builtins.h describes.
#include <fcntl.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cerrno>
#include <cstddef>
#include <cstring>
#include <filesystem>
#include <string>
#include <system_error>
#include <utility>

#include "absl/cleanup/cleanup.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/string_view.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/rpc/core/json.h"
#include "services/rpc/core/request_id.h"
#include "services/rpc/functions/builtin_definition.h"
#include "services/rpc/functions/builtin_pool.h"
#include "services/rpc/functions/builtins.h"

namespace lamppost::rpc {
namespace {

constexpr off_t kLineBytes = 37;  // A request id and a newline.
constexpr size_t kNameBytesMax = 64;

absl::Status Unavailable(absl::string_view message, int error) {
  return MakeError(absl::StatusCode::kUnavailable, reasons::kCounterUnavailable,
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
    return InvalidInput(reasons::kNameInvalid,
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
