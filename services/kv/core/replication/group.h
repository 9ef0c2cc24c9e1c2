// A *group* is one iteration of a node's event loop: a set of inputs (client writes, messages from peers,
// timers) that are processed together and committed to the store in one batch. All parts of a replicator
// share the group's time and output.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_GROUP_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_GROUP_H_

#include <cstdint>
#include <functional>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/replication/tracer.h"
#include "services/kv/core/store/proposal.h"
#include "services/kv/core/value/key_changes.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

// How durable a group's batch must be before the group's output is sent.
enum class Urgency {
  kCleanUp,       // No output waits, because the batch only removes confirmed writes from the undo log.
  kAsConfigured,  // According to the node's durability mode.
  // The batch must be on stable storage before the next group begins, regardless of the durability mode. For
  // rare batches, such as one that begins an incarnation or an epoch.
  kMustBeStable,
};

// One line for the node's log. The core does no I/O, so the host writes the line.
struct LogEvent {
  enum class Level { kDebug, kInfo, kWarning };
  using Fields = std::vector<std::pair<std::string, std::string>>;

  // Returns the message and the fields as one text, for the traces of tests.
  std::string Text() const {
    std::string text = message;
    for (const auto& [name, value] : fields) text.append(" ").append(name).append("=").append(value);
    return text;
  }

  Level level = Level::kInfo;
  std::string message;
  Fields fields;
};

// The result of a group. commit_pipeline.h explains when each part may be sent.
struct Output {
  Urgency urgency = Urgency::kAsConfigured;
  WriteBatch batch;
  uint64_t clock_limit = 0;  // The batch reserves the Lamport counters up to this one. 0: it reserves none.
  uint64_t counter_max = 0;  // No message or reply in this output contains a greater counter.
  std::vector<KeyChange> key_changes;
  std::vector<OutgoingMessage> messages;
  std::vector<OutgoingAnswer> answers;
  std::vector<Reply> replies;
  // Background reads of data for peers. The host may run them on any thread; the first group after a read has
  // finished sends its data.
  std::vector<std::function<void()>> reads;
  std::vector<LogEvent> log;
  Tracer::Points trace;  // Empty unless the replicator is traced.
  // The earliest expiry of a committed value that this group has used. Until the group is committed, no read
  // may use this time or a later one: the read would treat the value as expired, although the group may have
  // extended the expiry.
  uint64_t next_expiry_unix_ms = UINT64_MAX;
  // An error (DATA_LOSS, CONTENT_DAMAGED) if the store has returned readable data that differs from what was
  // written. The replicator continues, but its store should be quarantined.
  absl::Status damage;
};

// The current group. The replicator's parts read the time from it, and add to its output without reading that
// output.
struct Group {
  uint64_t now_ms = 0;   // Monotonic time.
  uint64_t unix_ms = 0;  // The wall clock, which may jump.
  uint64_t unix_us = 0;  // The same in microseconds, for a hybrid clock.
  Output output;
  bool changes_state = false;  // The batch must include the state record.

  void Log(LogEvent::Level level, std::string message, LogEvent::Fields fields = {}) {
    output.log.push_back({level, std::move(message), std::move(fields)});
  }
  void Note(std::string message, LogEvent::Fields fields = {}) {
    Log(LogEvent::Level::kInfo, std::move(message), std::move(fields));
  }
  void Warn(std::string message, LogEvent::Fields fields = {}) {
    Log(LogEvent::Level::kWarning, std::move(message), std::move(fields));
  }
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_GROUP_H_
