// Turns the proposals of this node into versions: checks their conditions, stamps them with a timestamp and
// a causal context, and stages them in the data set.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_WRITER_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_WRITER_H_

#include <cstdint>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "services/kv/core/replication/data_set.h"
#include "services/kv/core/replication/garbage_collector.h"
#include "services/kv/core/replication/group.h"
#include "services/kv/core/replication/local_node.h"
#include "services/kv/core/store/proposal.h"
#include "services/kv/core/store/table.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/version.h"
#include "services/kv/core/value/version_vector.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

class Writer {
 public:
  using NodePredicate = absl::FunctionRef<bool(const std::string& node_id)>;

  // All arguments must outlive this object.
  Writer(const Store* store, DataSet* data, GarbageCollector* collector, LocalNode* node, Group* group)
      : store_(store),
        data_(data),
        table_(data->table()),
        collector_(collector),
        node_(node),
        group_(group) {}

  // Applies a write as one event, and moves its keys and values into the result. The event gets a counter of
  // at least `least_counter`. is_node: whether a node may exist; the causal context ignores all others that
  // the client's session contains. may_fold: see Increments::Add. Nothing has changed after an error.
  // DATA_LOSS: a version is unreadable. Also the errors of CheckSession, CheckCondition, CheckIncrement and
  // Transaction::ChangeFields, and INVALID_ARGUMENT (BATCH_TOO_LARGE). REQUIRES: the incarnation is decided,
  // and the proposal has operations.
  struct Written {
    WriteResult result;
    std::vector<KeyedVersion> entries;
    // These replace entries of earlier writes with the same event.
    std::vector<KeyedVersion> revised_headers;
    // Set if the write has a request id, and a result that its entries do not show.
    std::optional<RequestRecord> request;
  };
  absl::StatusOr<Written> Write(Proposal proposal, RequestTag tag, uint64_t least_counter,
                                NodePredicate is_node, Increments::IsFinished may_fold);
  // Stores the record of a write without an effect as an event of its own, and returns it with that version.
  // key: one of the write's keys. At a pair, the answers that show this key then wait for the event.
  RequestRecord WriteOutcome(RequestRecord request, absl::string_view key, bool is_undoable);
  // Until this call, an undoable write joins the event of the previous one if it can. Call it before anything
  // else changes the version vector, and before the event leaves the node.
  void EndEvent();
  // For the proposal's transaction; valid until Write or EndEvent. Sets the proposal's counter if the names
  // need a new timestamp.
  ListNames* ListNamesFor(Proposal* proposal, uint64_t least_counter);
  // If the operation changes an expiry, puts the present expiry and value of its key into the result.
  // DATA_LOSS: the version is unreadable.
  absl::Status ReadForResult(const Operation& operation, WriteResult* result);

  // The writes of a primary; see Undoer.
  bool logs_undoable() const { return logs_undoable_; }
  void LogUndoableWrites(bool is_on) { logs_undoable_ = is_on; }
  uint64_t last_written_counter() const { return last_written_counter_; }
  uint64_t replaced_bytes() const { return replaced_bytes_; }  // All that were ever read for the undo log.

 private:
  // An operation that will have an effect.
  struct Step {
    Operation* operation;
    std::optional<VersionVector> known;      // Its causal context, where that exceeds the version vector.
    std::unique_ptr<Amendments> amendments;  // Null: it writes a base, or the result of a merge.
    bool has_value = false;                  // For an amendment: the key had a value before.
    bool revises_header = false;  // It continues a collection whose header the open event has written.
  };

  // The event of the latest write, which further ones may join.
  struct OpenEvent {
    Timestamp timestamp;
    CausalContext causal_context;
    uint64_t bytes = 0;  // The sum of ApproximateBytes over its versions.
  };

  bool MayJoinEvent(const Proposal& proposal, const std::vector<Step>& steps);
  void BeginEvent(const Proposal& proposal, uint64_t least_counter);
  void Stage(const Step& step, const KeyedVersion& entry, bool is_logged);
  absl::StatusOr<const Version*> FindVisible(const std::string& key);
  absl::Status ExpandMaps(std::vector<Operation>* operations, WriteResult* result);
  absl::StatusOr<MapEffect> ExpandMap(Operation operation, std::vector<Operation>* expanded);
  void Complete(Step* step, const std::string& key, Increments::IsFinished may_fold, Version* version);
  absl::StatusOr<std::optional<Step>> Prepare(Operation* operation, const VersionVector& session);
  absl::StatusOr<uint64_t> MemoryOf(const Step& step, bool is_logged);
  VersionVector RaisedBySession(const VersionVector& session, VersionVector version_vector,
                                NodePredicate is_node);
  bool HasRoomFor(const Origin& incarnation);

  const Store* const store_;
  DataSet* const data_;
  Table* const table_;
  GarbageCollector* const collector_;
  LocalNode* const node_;
  Group* const group_;
  std::optional<OpenEvent> open_event_;
  std::optional<ListNames> list_names_;  // Their timestamp is the latest that this writer has taken.
  bool logs_undoable_ = false;
  uint64_t replaced_bytes_ = 0;
  uint64_t last_written_counter_ = 0;
  std::set<Origin> session_origins_;  // Known only from sessions, and used in causal contexts.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_WRITER_H_
