// The commands that wait for elements, such as BLPOP, in one line for each key.
//
// The lines belong to the driver's thread. Each run of a command is an ordinary write of the driver, so no
// element goes to two clients. When a key grows, the commands in its line run one after the other, ahead of
// all other Redis writes, until the key is empty. So they usually share the commit of the push.
//
// A session has at most one blocked command, and counts its memory. That bounds the lines.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SESSION_BLOCKED_CLIENTS_H_
#define LAMPPOST_SERVICES_KV_REDIS_SESSION_BLOCKED_CLIENTS_H_

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "services/kv/driver/driver.h"
#include "services/kv/redis/commands/job.h"
#include "services/kv/redis/session/backpressure.h"
#include "services/kv/redis/session/executor.h"
#include "services/kv/redis/session/session_list.h"

namespace lamppost::kv::redis {

// A stored key and a type. Commands for different types wait in different lines.
using LineName = std::pair<std::string, Value::Kind>;

// A command with Command::kBlocks, from its arrival to its reply. The session may call the public functions,
// and is woken when their results change.
class BlockedCommand {
 public:
  // The executor must outlive the command. since_ms: as from Batch::WaitingSinceMs.
  BlockedCommand(Executor* executor, uint64_t client, Validity validity, Job job, Resp version,
                 uint64_t since_ms);

  const Command& command() const { return command_; }
  size_t bytes() const { return bytes_; }
  // Whether it has found nothing, and waits in the lines.
  bool IsWaiting() const { return until_ms_ != 0 && !has_reply_; }
  // The end of the timeout, by MonotonicMs. REQUIRES: IsWaiting.
  uint64_t until_ms() const { return until_ms_; }
  // Returns null until the reply is committed. The reply is empty if the command has come too late to run.
  const std::string* reply() const { return has_reply_ ? &reply_ : nullptr; }
  // Both require a reply. The first one tells whether it is the null reply of GiveUp.
  bool has_found_nothing() const { return has_found_nothing_; }
  Context* context() { return &job_.context; }

 private:
  friend class BlockedClients;

  const uint64_t client_;
  const Validity validity_;
  const Resp version_;
  const Command& command_;
  const size_t bytes_;
  const uint64_t since_ms_;
  std::atomic<uint64_t> until_ms_{0};
  std::atomic<bool> is_given_up_{false};
  std::atomic<bool> has_reply_{false};

  // These belong to the driver's thread.
  Job job_;
  uint64_t arrival_ = 0;  // 0: it has not waited.
  std::vector<LineName> lines_;
  TimeShare::Rank rank_ = 0;
  bool is_over_ = false;
  bool has_found_nothing_ = false;
  std::string reply_;
  GaugeShare finished_bytes_;  // Of Executor::finished_bytes.
};

class BlockedClients {
 public:
  // The pointers must outlive this object. may_write: of all its clients.
  BlockedClients(Executor* executor, SessionList* sessions, const Backpressure* backpressure, bool may_write)
      : executor_(executor), sessions_(sessions), backpressure_(*backpressure), may_write_(may_write) {}

  // For the server's thread. Begin runs the command, which then waits if it must.
  void Begin(std::shared_ptr<BlockedCommand> command);
  // Ends the wait with a null reply, unless the command gets another reply first. Idempotent.
  void GiveUp(std::shared_ptr<BlockedCommand> command);

  // For the driver's thread. OnKeyChanges is as in DriverOptions.
  void OnKeyChanges(absl::Span<const KeyChange> changes);
  // Whether retries wait for memory. They go on at a later OnKeyChanges.
  bool IsPaused() const { return !is_retrying_ && !grown_.empty(); }

 private:
  class Attempt;
  struct Line {
    std::map<uint64_t, std::shared_ptr<BlockedCommand>> commands;  // By arrival; never empty.
    // The first arrival that has not run since the key has grown. Unset: all have.
    std::optional<uint64_t> next;
  };

  Driver::QueuedWrite WriteOf(std::shared_ptr<BlockedCommand> command, bool is_retry);
  absl::StatusOr<std::vector<Operation>> Run(const std::shared_ptr<BlockedCommand>& command,
                                             Transaction* transaction);
  bool MustYield(const BlockedCommand& command, const LineName& name);
  void Join(const std::shared_ptr<BlockedCommand>& command);
  void End(BlockedCommand* command);
  void SkipEmptyLine(Transaction* transaction);
  void NoteGrowth(const std::string& key);
  void RetryNext();

  Executor* const executor_;
  SessionList* const sessions_;
  const Backpressure& backpressure_;
  const bool may_write_;
  std::map<LineName, Line> lines_;
  std::deque<LineName> grown_;  // Has all lines with a `next`. RetryNext drops other names.
  uint64_t arrivals_ = 0;
  bool is_retrying_ = false;  // The driver has a retry that has not run yet.
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SESSION_BLOCKED_CLIENTS_H_
