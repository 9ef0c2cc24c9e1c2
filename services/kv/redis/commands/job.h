// The work of one transaction: a single command or script, or the commands between MULTI and EXEC.
#ifndef LAMPPOST_SERVICES_KV_REDIS_COMMANDS_JOB_H_
#define LAMPPOST_SERVICES_KV_REDIS_COMMANDS_JOB_H_

#include <cstddef>
#include <memory>
#include <string>
#include <vector>

#include "absl/container/inlined_vector.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "services/kv/core/replication/node_state.h"
#include "services/kv/core/store/proposal.h"
#include "services/kv/core/store/transaction.h"
#include "services/kv/redis/commands/command.h"

namespace lamppost::kv::redis {

struct Job {
  struct Invocation {
    const Command* command;
    Request request;
  };
  // A command of an EXEC that has Command::kNeedsSession. It touches no key, so its session runs it
  // afterwards.
  struct Gap {
    size_t invocation;
    size_t reply_offset;  // Where its reply belongs.
  };

  // The state of a job between two turns.
  struct Pause {
    size_t invocation = 0;     // The first one without a reply.
    uint64_t spent_ns = 0;     // In all earlier turns.
    uint64_t duration_ns = 0;  // Of the earlier turns of that invocation.
    ScanState scan;
  };

  absl::InlinedVector<Invocation, 1> invocations;
  bool is_exec = false;  // The reply is an array, or null if a watched key has changed.
  std::vector<Gap> gaps;
  int flags = 0;            // Of all commands.
  size_t bytes = 0;         // Of all requests.
  int database = 0;         // SELECT changes it.
  std::string continue_at;  // See Call. While it is not empty, there is no reply, and Run must be repeated.
  Block block;              // If it has keys, there is no reply, and the job must wait; see BlockedClients.
  // While it is set, the reply is incomplete, and Run must be repeated with the same snapshot and time.
  std::unique_ptr<Pause> pause;
  Context context;

  void Add(const Command* command, Request request);
  // Forgets a run whose reply is dropped, so that Run starts over.
  void Rewind(int first_database);
  // Returns the first stored key of the first command; empty if it has none, or a long one.
  std::string FirstKey() const;
  bool MayBlock() const { return !is_exec && (flags & Command::kBlocks) != 0; }
  bool NeedsDriver() const { return (flags & Command::kNeedsDriver) != 0; }
  // Whether a node in this state runs the job. Errors as for CheckState.
  absl::Status CheckAllowed(NodeState state) const;
  bool UsesKeys() const { return (flags & (Command::kReads | Command::kNeedsDriver)) != 0; }
  // Whether the job's writes may remove work that only its reply then has. A script may do anything, and a
  // transaction can read data and then delete it.
  bool MayTake() const {
    return (flags & (Command::kTakes | Command::kScripts)) != 0 ||
           (is_exec && (flags & Command::kReads) != 0);
  }
  bool IsReadOnlyUser() const { return (context.rights & Command::kWrites) == 0; }

  // Runs the commands, and returns their writes. After an error, the caller must replace the reply.
  // REQUIRES: a job that needs the driver has a turn without an end.
  absl::StatusOr<std::vector<Operation>> Run(Transaction* transaction, const Turn& turn, Reply* reply);
};

// As CommandTooLarge. part: "request", "transaction" or "reply".
absl::Status TooLargeForBuffers(absl::string_view part, size_t bytes_max);
// Returns the text of the Redis error for an error of the node.
std::string ErrorText(const absl::Status& status);

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_COMMANDS_JOB_H_
