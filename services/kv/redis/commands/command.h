// The commands that need nothing but a transaction: those on keys, and a few others that MULTI can queue.
// Their options, replies and error texts are those of Redis 7.0.
//
// They know no session or socket. Any thread may run them, but all scripts must run on the same one.
#ifndef LAMPPOST_SERVICES_KV_REDIS_COMMANDS_COMMAND_H_
#define LAMPPOST_SERVICES_KV_REDIS_COMMANDS_COMMAND_H_

#include <algorithm>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <initializer_list>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/string_view.h"
#include "absl/types/span.h"
#include "services/kv/core/store/transaction.h"
#include "services/kv/core/value/databases.h"
#include "services/kv/redis/commands/scan_cursors.h"
#include "services/kv/redis/commands/slow_log.h"
#include "services/kv/redis/commands/subscriptions.h"
#include "services/kv/redis/commands/watched_keys.h"
#include "services/kv/redis/protocol/glob.h"
#include "services/kv/redis/protocol/reply.h"
#include "services/kv/redis/protocol/request_parser.h"

namespace lamppost::kv::redis {

struct Environment;

// The progress of a command that scans. When its turn is over, the command sets is_paused and does not reply.
// It is then called again with this state, in a new transaction on the same snapshot.
struct ScanState {
  bool is_paused = false;
  std::string position;  // The stored key at which to continue.
  size_t key_count = 0;  // Before the position.
  std::string matches;   // Their names that match, as elements of a reply.
  size_t match_count = 0;
  std::optional<CursorSearch> search;  // For SCAN, until it knows its position.
  std::optional<size_t> skips;         // For RANDOMKEY: the number of keys to pass.
};

// The surroundings of a job's transaction.
struct Turn {
  Environment* environment;
  const StoreReader* store;  // The committed data.
  // By MonotonicMs. Unset: the job cannot pause, so only the limits of the transaction bound it.
  std::optional<uint64_t> end_ms = std::nullopt;

  bool IsOver() const;
};

// What a blocked command waits for; see BlockOn.
struct Block {
  std::vector<std::string> keys = {};  // Stored keys. Empty: the command has not blocked.
  Value::Kind kind = Value::Kind::kList;
  uint64_t timeout_ms = 0;  // 0: never.
  bool is_retry = false;    // The command has blocked before.
  // Whether the elements of a key are for clients that have blocked earlier. Set for commands that write.
  std::function<bool(const std::string& key, Value::Kind kind)> must_yield = {};
  // False if the key has had no new elements since the command's last run. Set for a retry.
  std::function<bool(const std::string& key, Value::Kind kind)> may_have_grown = {};
};

// What the commands of a job know of their client, and their results besides writes and replies. The caller
// forwards the results after the commit.
struct Context {
  int rights = 0;  // Of Command::kRights.
  bool is_monitored = false;
  bool is_refused = false;                    // The node may not serve.
  std::shared_ptr<WatchedKeys::Watch> watch;  // Set for WATCH, and for the EXEC after it.

  KeySet keys;  // The reply waits for their unconfirmed writes.
  std::vector<Publication> publications;
  std::string monitor_lines;  // Of the commands of scripts. Each ends with a line feed.
  std::vector<SlowLog::Entry> slow_commands;
  uint64_t duration_ns = 0;
  absl::Status failure;  // Of the whole job.
  size_t errors = 0;     // In the reply of a job that has run on another thread.
  size_t hits = 0;       // As in Transaction, for the commands that only read.
  size_t misses = 0;
};

// One execution of a command, which appends one value to the reply.
struct Call {
  Request& request;  // Has the arity of the command. A long job may start over with it.
  Transaction& transaction;
  Reply& reply;
  int& database;
  const Turn& turn;
  ScanState& scan;
  // Null within MULTI and scripts. Otherwise a command may work in steps: it stores where to continue and
  // does not reply, and is called again in a new transaction. Empty at the first call and after the last one.
  std::string* continue_at;
  Block* block;  // Null within MULTI and scripts.
  Context& context;
  bool is_in_script = false;

  Environment& environment() const { return *turn.environment; }
  bool IsRetry() const { return block != nullptr && block->is_retry; }
  // Returns the stored key for an argument.
  std::string Key(size_t index) const { return StoredKey(database, request[index]); }
  // Counts a copy of these bytes as an intermediate result, until the command ends.
  void Keep(absl::string_view bytes) const;
  // Returns an argument as an integer. Otherwise replies with an error.
  std::optional<int64_t> Integer(size_t index) const;
  std::optional<int64_t> IntegerIn(size_t index, int64_t least, int64_t most) const;
  // Whether an argument is this word, in any case.
  bool Is(size_t index, absl::string_view word) const;
  // Whether the key has no value, or one of the type that TYPE calls so. Otherwise replies with WRONGTYPE.
  bool HasType(const std::string& key, absl::string_view type) const;
};

// As in INFO commandstats.
struct CommandStatistics {
  std::atomic<uint64_t> calls{0};
  std::atomic<uint64_t> duration_ns{0};
  std::atomic<uint64_t> rejected_calls{0};
  std::atomic<uint64_t> failed_calls{0};
};

struct Command {
  enum Flags : int {
    // What it does. The first three also name the roles that the client needs.
    kReads = 1 << 0,
    kWrites = 1 << 1,
    kAdministers = 1 << 2,
    kRights = kReads | kWrites | kAdministers,
    kAdds = 1 << 3,     // May add data, so a full disk can fail it.
    kScans = 1 << 4,    // Can take long.
    kBlocks = 1 << 5,   // May call BlockOn.
    kScripts = 1 << 6,  // Uses the sandbox.
    kWatches = 1 << 7,  // Uses the WatchedKeys.
    kNeedsDriver = kWrites | kScripts | kWatches,
    kPubSub = 1 << 8,         // Concerns channels, not keys.
    kSelects = 1 << 9,        // Changes the database.
    kProbes = 1 << 10,        // Fails unless the node is healthy.
    kExecutes = 1 << 11,      // Runs the queued commands.
    kMovableKeys = 1 << 12,   // Has keys at other positions than `keys` tells.
    kNeedsSession = 1 << 13,  // Has no `run`. CommandTable sets it.
    kTakes = 1 << 14,         // May remove data that only its reply then has, such as a job of a queue.

    // When it may run.
    kAnyUser = 1 << 15,     // Without authentication.
    kLoading = 1 << 16,     // While the node may not serve.
    kSubscribed = 1 << 17,  // At a subscriber that speaks RESP2.
    kUnqueued = 1 << 18,    // At once, even within MULTI.
    kOvertakes = 1 << 19,   // In its session, before the earlier commands have finished.
    kNoMulti = 1 << 20,     // Not within MULTI.
    kNoScript = 1 << 21,    // Not within scripts. CommandTable sets it for kScripts and kNeedsSession.
  };
  // The arguments that are keys, for COMMAND. A negative `last` counts from the end.
  struct Keys {
    int first = 0;
    int last = 0;
    int step = 0;
  };

  absl::string_view name;  // In lower case.
  int arity = 0;           // The number of words including the name; -N: at least N.
  int flags = 0;
  Keys keys = {};
  void (*run)(const Call&) = nullptr;                     // Null if the command needs its connection.
  absl::string_view subcommands = {};                     // Their names and arities, such as "get:-3 set:-4".
  int (*flags_for)(int flags, const Request&) = nullptr;  // Set if they depend on the arguments.
  // CommandTable sets these two.
  size_t index = 0;
  CommandStatistics* statistics = nullptr;

  bool Accepts(const Request& request) const;
  // Returns the name and the arity of each subcommand.
  std::vector<std::pair<absl::string_view, int>> Subcommands() const;
  // Returns `flags`, adjusted to the options and the subcommand.
  int FlagsFor(const Request& request) const {
    return flags_for == nullptr ? flags : flags_for(flags, request);
  }
  bool Has(int any_flags) const { return (flags & any_flags) != 0; }
};

inline constexpr Command::Keys kOneKey = {1, 1, 1};
inline constexpr Command::Keys kAllKeys = {1, -1, 1};
inline constexpr Command::Keys kTwoKeys = {1, 2, 1};
inline constexpr Command::Keys kKeysBeforeTimeout = {1, -2, 1};

absl::Span<const Command> StringCommands();
absl::Span<const Command> MapCommands();  // Hashes and sets.
absl::Span<const Command> ListCommands();
absl::Span<const Command> SortedSetCommands();
absl::Span<const Command> GeoCommands();
absl::Span<const Command> StreamCommands();
absl::Span<const Command> GroupCommands();  // The consumer groups of streams.
absl::Span<const Command> KeyCommands();
absl::Span<const Command> BitCommands();
absl::Span<const Command> HyperLogLogCommands();
absl::Span<const Command> ScriptCommands();
absl::Span<const Command> PubSubCommands();
absl::Span<const Command> ServerCommands();
void Sort(const Call& call);
void XInfo(const Call& call);

inline constexpr uint64_t kStepNs = 300;  // The time of a step of a Transaction.

// Runs the command, and counts its time, its errors and its lookups. Returns the time in nanoseconds.
uint64_t RunMeasured(const Command& command, const Call& call);

inline bool IsOneOf(absl::string_view name, std::initializer_list<absl::string_view> names) {
  return std::find(names.begin(), names.end(), name) != names.end();
}

// Whether the request has this word, in any case, at the index `first` or later.
bool HasOption(const Request& request, size_t first, absl::string_view word);

// Finds out which subcommand a request names. The request must outlive it.
class Subcommand {
 public:
  explicit Subcommand(const Request& request) : request_(request) {}

  // arity: as in Command.
  bool Is(absl::string_view name, int arity);
  // The error for a request that is none of those.
  std::string Error() const;
  void Reject(Reply* reply) const { reply->Error(Error()); }

 private:
  const Request& request_;
  bool has_wrong_arity_ = false;
};

// Returns the reply of TYPE.
absl::string_view TypeOf(Value::Kind kind);
// UTF-8 is stored as text, so that other clients can read it as such and increments accept it.
Value ValueOf(std::string bytes);

// The options of SCAN, and of the scans of a collection. They point into the request.
struct ScanOptions {
  absl::string_view pattern = "*";
  size_t count = 10;
  std::optional<absl::string_view> type;  // Only for SCAN.
};
// Reply with an error if the arguments are invalid. ParseScanOptions reads those after the cursor.
std::optional<uint64_t> ParseCursor(const Call& call, size_t index);
std::optional<ScanOptions> ParseScanOptions(const Call& call, size_t cursor_index);
bool CheckPattern(const Call& call, absl::string_view pattern);

// Matches keys or fields. That counts as progress of the transaction.
class NameFilter {
 public:
  // REQUIRES: CheckPattern. The call must outlive the filter.
  NameFilter(const Call& call, absl::string_view pattern);

  bool Matches(absl::string_view name);

 private:
  Transaction* const transaction_;
  const bool rejects_empty_;  // In Redis, the empty name does not match "**".
  size_t work_ns_ = 0;        // Not reported to the transaction yet.
  const Glob glob_;
};

inline constexpr absl::string_view kSyntaxError = "ERR syntax error";
inline constexpr absl::string_view kNotAnInteger = "ERR value is not an integer or out of range";
inline constexpr absl::string_view kOverflow = "ERR increment or decrement would overflow";
inline constexpr absl::string_view kStringTooLong =
    "ERR string exceeds maximum allowed size (proto-max-bulk-len)";
std::string WrongArity(absl::string_view name);
std::string ChannelTooLong();

// How an argument gives an expiry.
struct ExpiryForm {
  int64_t unit_ms = 1;
  bool is_relative = false;

  friend bool operator==(const ExpiryForm&, const ExpiryForm&) = default;
};
inline constexpr ExpiryForm kInSeconds = {1000, true};
inline constexpr ExpiryForm kInMs = {1, true};
inline constexpr ExpiryForm kAtSeconds = {1000, false};
inline constexpr ExpiryForm kAtMs = {1, false};

// Returns an argument as an expiry from 1, which has passed, to kUnixMsMax. Replies with an error if the
// number is below `least`, or if the expiry does not fit into 64 bits.
std::optional<uint64_t> ParseExpiry(const Call& call, size_t index, ExpiryForm form, int64_t least);

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_COMMANDS_COMMAND_H_
