// The group of inputs that a replicator is processing. All of its parts share the group's time and output.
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

// How durable a batch must be before its output takes effect.
enum class Urgency {
  kCleanUp,       // Not at all: it only removes confirmed writes from the undo log.
  kAsConfigured,  // According to the node's durability mode.
  // On stable storage, regardless of the mode, and before the next group. For rare batches, such as one that
  // begins an incarnation or an epoch.
  kMustBeStable,
};

// The result of a group; commit_pipeline.h shows the order in which it takes effect.
struct Output {
  Urgency urgency = Urgency::kAsConfigured;
  WriteBatch batch;
  uint64_t clock_limit = 0;  // The batch reserves the counters up to this one. 0: it reserves none.
  uint64_t counter_max = 0;  // No message or reply shows a greater counter.
  std::vector<KeyChange> key_changes;
  std::vector<OutgoingMessage> messages;
  std::vector<OutgoingAnswer> answers;
  std::vector<Reply> replies;
  // Each reads data for a peer. Run them on any thread; the next group after that sends the data.
  std::vector<std::function<void()>> reads;
  std::vector<std::string> notes;     // For the log.
  std::vector<std::string> warnings;  // For the log, with higher severity.
  Tracer::Points trace;               // While the replicator is traced.
  // The group has used a committed value that expires at this time. Until the commit, no read may see a
  // time this late, because the value may have been extended.
  uint64_t next_expiry_unix_ms = UINT64_MAX;
  // Not OK: the store returns readable data that differs from what was written (DATA_LOSS, CONTENT_DAMAGED).
  // The replicator continues, but its store should be set aside.
  absl::Status damage;
};

// The present group. The replicator's parts read the time and add to the output, but never read it.
struct Group {
  uint64_t now_ms = 0;   // Never falls.
  uint64_t unix_ms = 0;  // The wall clock, which may jump.
  uint64_t unix_us = 0;  // The same in microseconds, for a hybrid clock.
  Output output;
  bool changes_state = false;  // The batch must include the state record.

  void Note(std::string text) { output.notes.push_back(std::move(text)); }
  void Warn(std::string text) { output.warnings.push_back(std::move(text)); }
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_GROUP_H_
