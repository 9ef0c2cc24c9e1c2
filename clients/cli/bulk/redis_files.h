// Lets an installed Redis or Valkey serve a copy of an RDB file or AOF, so that import needs no parser for
// them.
#ifndef LAMPPOST_CLIENTS_CLI_BULK_REDIS_FILES_H_
#define LAMPPOST_CLIENTS_CLI_BULK_REDIS_FILES_H_

#include <sys/types.h>

#include <filesystem>
#include <memory>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"

namespace lamppost::cli {

// Returns the file that holds the keys at this path: an RDB file, an AOF, or the manifest of an AOF with
// several parts. A part stands for its whole AOF. In a folder, an AOF takes precedence, as in Redis.
// FAILED_PRECONDITION (FILE_UNREADABLE) if there is no such file, or no single one.
absl::StatusOr<std::filesystem::path> FindRedisFile(const std::filesystem::path& path);

// The server has only a Unix socket, in a temporary folder that no other user can open. The server and the
// folder vanish with this object, and also if this process is killed. Not thread-safe.
class RedisFileServer {
 public:
  // Tries each redis-server and valkey-server in PATH, and returns when one has loaded the whole file.
  // FAILED_PRECONDITION (FILE_UNREADABLE, FILE_NOT_WRITTEN), DEADLINE_EXCEEDED (TIMEOUT).
  static absl::StatusOr<std::unique_ptr<RedisFileServer>> Start(const std::filesystem::path& file,
                                                                absl::Time deadline);
  ~RedisFileServer();
  RedisFileServer(const RedisFileServer&) = delete;
  RedisFileServer& operator=(const RedisFileServer&) = delete;

  // Valid in this process.
  std::string socket_path() const;

 private:
  RedisFileServer() = default;

  absl::Status CreateFolder();
  // Runs the program in the folder and in the guard's process group. Returns its id, or 0.
  pid_t Spawn(std::vector<std::string> words, int input_fd = -1) const;
  // Returns what the latest program has printed.
  std::string Output() const;
  // Returns a number such as 7.0.15; an empty text unless the program is a server.
  std::string VersionOf(const std::string& program) const;
  absl::Status CopyIn(const std::filesystem::path& file,
                      const std::vector<std::filesystem::path>& parts) const;
  // Returns false if the server has ended instead.
  absl::StatusOr<bool> Load(const std::string& program, const std::filesystem::path& file,
                            absl::Time deadline);
  // Idempotent.
  void Stop();

  std::filesystem::path folder_;
  int folder_fd_ = -1;
  int guard_input_ = -1;  // When this pipe closes, the guard cleans up.
  pid_t guard_ = 0;
  pid_t server_ = 0;
};

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_BULK_REDIS_FILES_H_
