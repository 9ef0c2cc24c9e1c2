// The commands of the simulated Redis clients. Each has two implementations that share no code: one on a
// Transaction, as in the Redis port, and one on a plain map.
#ifndef LAMPPOST_TESTS_FAILOVER_SIM_COMMAND_H_
#define LAMPPOST_TESTS_FAILOVER_SIM_COMMAND_H_

#include <compare>
#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "services/kv/core/store/proposal.h"
#include "services/kv/core/store/transaction.h"
#include "tests/failover_sim/run.h"
#include "tests/oracle/oracle.h"

namespace lamppost::kv::failover_sim {

// The first letter is the type: string, number, hash, set (members), sorted set, list or stream. The accounts
// are named like the records of the Redis port, so no eviction may take them.
inline constexpr const char* kRedisKeys[] = {"s0", "s1",      "s2",      "n0",      "n1",     "h0", "h1",
                                             "m0", "m1",      "z0",      "z1",      "l0",     "l1", "x0",
                                             "x1", "@db0/a0", "@db0/a1", "@db0/a2", "@db0/a3"};
// Only transfers change them, so their sum stays 0.
inline constexpr const char* kAccounts[] = {"@db0/a0", "@db0/a1", "@db0/a2", "@db0/a3"};
// The elements that one command can add: more than a small chunk of a Sync, or one step of a sweep, takes.
inline constexpr size_t kLargeSize = 60;

struct Command {
  // kGet reads a whole collection, too. So does every other command but kBlindDel, before it writes. kRenew
  // is a SET of the present value with a new expiry. kRename replaces the other key of the type. A list or
  // stream is a queue: it adds at the end, and removes the first. kDeliver makes the entry `value` of a
  // stream pending for the consumer `field`, and kAck ends that. kTransfer moves the amount `value` to the
  // account `field`. kReap is no client's command: a node removes the key if it has expired.
  enum class Kind {
    kGet,
    kSet,
    kSetNx,
    kRenew,
    kExpire,
    kIncr,
    kDel,
    kBlindDel,
    kRename,
    kAdd,
    kAddMany,
    kRemove,
    kDeliver,
    kAck,
    kTransfer,
    kReap
  };

  Kind kind = Kind::kGet;
  std::string key;
  std::string field = {};
  std::string value = {};
  uint64_t ttl_ms = 0;  // 0: none.
};

// One request of a client: a command, the commands of an EXEC, or an attempt of a write over gRPC.
struct Call {
  uint64_t id = 0;
  std::vector<Command> commands;
  std::optional<std::string> reply;  // As the client has received it. Unset after an error, too.
  bool is_reply_late = false;        // It has arrived after the end of the promises.
  KeySet keys = {};                  // That it has used.
  Timestamp write = {};              // Set by its commit.
  uint64_t arrived_ms = 0;           // At the latest node on its way.
  bool is_stale = false;             // It has waited at a node throughout a hang of more than 3 s.
  bool has_met_limit = false;        // It has failed with OOM, and the visible keys did exceed the limit.
  std::vector<oracle::WriteId> recorded_writes = {};  // Set by its commit.
  // A write over gRPC has no commands, and its reply is empty.
  std::optional<Proposal> request = {};
  absl::StatusOr<WriteResult> result =
      absl::UnknownError("it has not run");  // Set when the node has run or replayed it.
  bool is_answered = false;                  // Its client has received a reply or an error.

  bool IsReadOnly() const;
};
using CallPtr = std::shared_ptr<Call>;

// value: a number, for commands that write one.
Command DrawCommand(const std::string& value, sim::Random* random);
// Fills, deletes or renames a large collection.
Command DrawLargeCommand(const std::string& value, sim::Random* random);
Command DrawTransfer(const std::string& value, sim::Random* random);
std::string ToText(const Call& call);

// Returns the reply.
std::string Execute(const Call& call, Transaction* transaction);
int64_t SumOfAccounts(Transaction* transaction);
// Reads all keys of the databases with their elements, and returns their size as docs/redis.md defines it.
uint64_t VisibleBytes(Transaction* transaction);

// The data of a single Redis.
class Model {
 public:
  std::string Execute(const Call& call, uint64_t unix_ms);
  friend auto operator<=>(const Model&, const Model&) = default;

 private:
  struct Entry {
    std::map<std::string, std::string> fields;  // A string has one field without a name.
    uint64_t expires_unix_ms = 0;
    uint64_t pushes = 0;                              // Names the elements of a queue.
    std::map<std::string, std::string> pending = {};  // The consumers, by the ids of their entries.

    bool Exists(const std::string& key) const { return !fields.empty() || (key[0] == 'x' && pushes > 0); }
    friend auto operator<=>(const Entry&, const Entry&) = default;
  };

  static std::string Show(const std::string& key, const Entry& entry);
  static void Change(const Command& command, uint64_t unix_ms, Entry* entry);

  std::map<std::string, Entry> entries_;
};

}  // namespace lamppost::kv::failover_sim

#endif  // LAMPPOST_TESTS_FAILOVER_SIM_COMMAND_H_
