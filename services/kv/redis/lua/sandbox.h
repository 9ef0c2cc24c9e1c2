// Compiles, caches and runs the Lua 5.1 scripts of Redis clients
// (https://redis.io/docs/latest/develop/programmability/lua-api/).
//
// A script reaches nothing but its arguments and the commands that its caller offers. It leaves nothing
// behind for the next script. Its time and its memory are bounded.
//
// Not thread-safe, except for Kill.
#ifndef LAMPPOST_SERVICES_KV_REDIS_LUA_SANDBOX_H_
#define LAMPPOST_SERVICES_KV_REDIS_LUA_SANDBOX_H_

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <list>
#include <memory>
#include <string>

#include "absl/container/flat_hash_map.h"
#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "absl/types/span.h"
#include "services/kv/redis/protocol/reply.h"
#include "services/kv/redis/protocol/request_parser.h"

namespace lamppost::kv::redis::lua {

class Interpreter;

// Returns 40 hexadecimal digits in lower case.
std::string Sha1Hex(absl::string_view bytes);

// The limits of one compilation or run.
struct Budget {
  uint64_t memory_bytes_max;  // A single string or table has at most a quarter of it, and at most 512 MiB.
  // Runs about every millisecond, and before each large allocation. Its error ends the script.
  absl::FunctionRef<absl::Status(size_t memory_bytes)> check;
};

// One run of a script.
struct Invocation {
  absl::Span<const std::string> keys;
  absl::Span<const std::string> arguments;
  // Runs a command and appends its reply. After an error, the script ends as it does at a limit.
  absl::FunctionRef<absl::Status(Request, Reply*)> call;
  Budget budget;
  Reply* reply;
};

class Sandbox {
 public:
  static constexpr size_t kSourceBytesMax = size_t{1} << 20;
  // Beyond these, the cache drops the scripts that were not used for the longest time.
  static constexpr size_t kScriptsMax = 2000;
  static constexpr size_t kCacheBytesMax = size_t{8} << 20;

  struct Script {
    std::string sha;
    std::string source;
    bool is_read_only = false;  // Its first line has the flag no-writes.
  };

  Sandbox();
  ~Sandbox();

  // Scripts are valid until the next call of Add or Clear. Find returns null for one that is not cached.
  const Script* Find(absl::string_view sha);
  // Compiles and caches a script. INVALID_ARGUMENT without a reason: the message is the one of Redis.
  absl::StatusOr<const Script*> Add(absl::string_view source, const Budget& budget);
  void Clear();

  // Appends the result of the script, or the error that it has raised, to the reply. Returns an error if the
  // script has exceeded a limit or was killed. The caller must then discard its reply and its effects.
  absl::Status Run(const Script& script, const Invocation& invocation);
  // Ends the running script. Returns false if there is none.
  bool Kill();
  // CANCELLED if Kill has ended the running script. Budget::check and long commands have to call it.
  absl::Status CheckNotKilled() const;

 private:
  enum class Activity : uint8_t { kIdle, kRunning, kKilled };

  absl::Status Use(absl::FunctionRef<absl::Status(Interpreter*)> work);

  std::unique_ptr<Interpreter> interpreter_;  // Null until it is needed. Has compiled some of the scripts.
  std::list<Script> scripts_;                 // The latest one first.
  absl::flat_hash_map<absl::string_view, std::list<Script>::iterator> script_by_sha_;
  size_t cache_bytes_ = 0;
  std::atomic<Activity> activity_{Activity::kIdle};
};

}  // namespace lamppost::kv::redis::lua

#endif  // LAMPPOST_SERVICES_KV_REDIS_LUA_SANDBOX_H_
