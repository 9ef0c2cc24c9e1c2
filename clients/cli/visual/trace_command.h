// Combines the trace events of several nodes, and writes the trace to files and standard output.
#ifndef LAMPPOST_CLIENTS_CLI_VISUAL_TRACE_COMMAND_H_
#define LAMPPOST_CLIENTS_CLI_VISUAL_TRACE_COMMAND_H_

#include <cstddef>
#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <ostream>
#include <string>
#include <tuple>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/synchronization/mutex.h"
#include "clients/cli/arguments/trace_arguments.h"
#include "clients/cli/context/context.h"
#include "clients/cli/io/files.h"
#include "clients/cpp/time_source.h"
#include "clients/cpp/watcher.h"
#include "clients/diagram/event.h"
#include "clients/diagram/history.h"
#include "clients/diagram/layout.h"

namespace lamppost::cli {

struct TraceSummary {
  size_t arrows = 0;
  std::vector<std::string> violations;  // See diagram::History.
  std::vector<std::string> paths;       // The written files.
};

// Writes a trace to all outputs. Replaces files atomically. Not thread-safe.
class TraceWriter {
 public:
  // INVALID_ARGUMENT if one of the outputs cannot be written.
  static absl::StatusOr<TraceWriter> Open(const std::vector<TraceOutput>& outputs);

  // Call it once. Errors as for diagram::Build and AtomicFile.
  absl::StatusOr<TraceSummary> Write(const std::vector<diagram::Event>& events,
                                     const diagram::DrawOptions& options, std::ostream* out);

 private:
  struct Target {
    TraceOutput output;
    std::unique_ptr<AtomicFile> file;  // Null: standard output.
  };

  std::vector<Target> targets_;
};

// What a trace can tell about a process whose stream has broken. A network partition also breaks the stream,
// so a crash needs evidence: the connection was closed, and then the port is closed or belongs to a new
// process.
class StreamEnd {
 public:
  StreamEnd(absl::Status status, int64_t unix_us) : status_(std::move(status)), unix_us_(unix_us) {}

  // Both return whether they have just revealed a crash.
  bool OnFailedReconnect(const absl::Status& status);
  bool OnNewProcess();

  // Returns a stop, a crash, or a note that the node is unreachable. `counter` is the node's latest one.
  diagram::Event ToEvent(const std::string& node_id, uint64_t counter) const;

 private:
  absl::Status status_;
  int64_t unix_us_;
  bool is_crash_ = false;
};

// Turns the streams of several nodes into lines, as the events happen.
//
// The streams have different delays, so a receipt may arrive before its sending. The printer therefore holds
// each event for a moment, and prints what it holds in the order of the counters. Thread-safe.
class TracePrinter : public client::TraceReceiver {
 public:
  static constexpr int64_t kHoldMs = 200;
  static constexpr size_t kHeldMax = 100'000;  // Beyond it, a line says that events are missing.

  // `time` must outlive the printer. REQUIRES: there is a node.
  TracePrinter(const std::vector<DirectoryEntry>& nodes, diagram::KeyFilter keys, client::TimeSource* time);

  void OnMessage(size_t node, const kv::v1::TraceResponse& message) override;
  void OnBroken(size_t node, const absl::Status& status) override;

  // Returns the lines of the events that have been held for this long, and of all with lower counters. The
  // first result begins with the header.
  std::string TakeLines(int64_t held_ms = kHoldMs);

 private:
  struct Node {
    std::string node_id;
    std::optional<uint64_t> boot_id;
    uint64_t counter = 0;  // Of its latest event or message.
    bool is_broken = false;
    std::optional<StreamEnd> end;        // While the stream of a known process is broken.
    std::optional<std::string> primary;  // By its latest PAIR note.
    bool has_gap = false;                // Its latest line says that events are missing.
  };
  // The counter; whether the line is no event of a clock; the node; whether the line is a mark.
  using Order = std::tuple<uint64_t, bool, std::string, bool>;
  struct Held {
    int64_t arrived_ms = 0;
    diagram::Event event;
  };

  void Hold(uint64_t counter, diagram::Event event) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  // counter_after: the node's counter at the end of the gap, or 0 if it is unknown.
  void HoldGap(Node* node, uint64_t counter_after = 0) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);

  const diagram::KeyFilter keys_;
  client::TimeSource* const time_;
  const int64_t began_unix_us_;
  absl::Mutex mutex_;
  diagram::LineTable table_ ABSL_GUARDED_BY(mutex_);
  std::vector<Node> nodes_ ABSL_GUARDED_BY(mutex_);
  std::multimap<Order, Held> held_ ABSL_GUARDED_BY(mutex_);
};

// Combines the streams of several nodes into one trace. Thread-safe.
class TraceRecorder : public client::TraceReceiver {
 public:
  // Which events to keep if there are too many: the first kEventsMax, or the latest kLatestMax of each node.
  enum class Keep { kFirst, kLatest };

  static constexpr size_t kEventsMax = 200'000;
  static constexpr size_t kLatestMax = 2'000;

  explicit TraceRecorder(std::vector<DirectoryEntry> nodes, Keep keep = Keep::kFirst);

  void OnMessage(size_t node, const kv::v1::TraceResponse& message) override;
  void OnBroken(size_t node, const absl::Status& status) override;

  // Waits until all nodes have sent a message. Returns false if that takes longer than the timeout.
  bool AwaitAll(int64_t timeout_ms);
  // Returns the ids of the nodes that have not sent a message yet, with the latest error.
  std::map<std::string, absl::Status> UntracedNodes() const;
  // Returns whether events were dropped, because there were more than kEventsMax.
  bool IsFull() const;

  // Returns the trace so far, with each node's events in order. With kLatest, all times are those of this
  // host.
  std::vector<diagram::Event> Events(diagram::Quiet quiet = diagram::Quiet::kShown) const;

  // A page notices a changed fault only a moment later. At a pair, whose rows follow the time, moves the note
  // about that change back to the call that has caused it.
  void MoveToFaultCall(diagram::Event* note) const;

  // Returns the number of requests and of events about keys that have arrived so far. A write counts once for
  // each key.
  size_t Load() const;
  // Records that events are missing from now until the next message of each node.
  void AddGaps();

 private:
  // The events of one process of a node, possibly with gaps.
  struct Process {
    uint64_t boot_id = 0;
    int64_t started_unix_us = 0;
    std::vector<kv::v1::TraceEvent> events;
    std::vector<size_t> gaps;      // Indices of events before which others may be missing; ascending.
    std::optional<StreamEnd> end;  // While the stream is broken.

    // Keeps the events in the order of their counters.
    void Add(const kv::v1::TraceEvent& event);
    void AddGap() {
      if (gaps.empty() || gaps.back() != events.size()) gaps.push_back(events.size());
    }
  };
  struct Node {
    std::string node_id;
    std::vector<Process> processes;
    // The latest error of the stream.
    absl::Status last = absl::UnavailableError("no answer");
    int64_t missed_unix_us = 0;        // Time of the first error before the first message; 0: none.
    std::optional<int64_t> behind_us;  // How far its wall clock is behind that of this host, roughly.
  };
  // Events that report faults of messages, by the sender and counter of the message.
  using MessageFaults = std::multimap<std::pair<std::string, uint64_t>, diagram::Event>;
  using ProcessNames = std::map<std::pair<std::string, uint64_t>, std::string>;

  ProcessNames NamesOfProcesses() const ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  MessageFaults FindMessageFaults() const ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  static void AddStart(const Node& node, const Process& process, std::vector<diagram::Event>* events);
  void AddEvents(const Node& node, const Process& process, const ProcessNames& names,
                 const MessageFaults& faults, diagram::Quiet quiet, std::vector<diagram::Event>* events) const
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);

  static void DropOldest(Node* node);

  const Keep keep_;
  mutable absl::Mutex mutex_;
  std::vector<Node> nodes_ ABSL_GUARDED_BY(mutex_);
  size_t load_ ABSL_GUARDED_BY(mutex_) = 0;
  size_t events_ ABSL_GUARDED_BY(mutex_) = 0;
};

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_VISUAL_TRACE_COMMAND_H_
