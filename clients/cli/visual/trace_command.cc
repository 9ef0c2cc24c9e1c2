// The trace command.
#include "clients/cli/visual/trace_command.h"

#include <algorithm>
#include <cstdlib>
#include <numeric>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_split.h"
#include "absl/time/clock.h"
#include "absl/time/time.h"
#include "clients/cli/context/context.h"
#include "clients/cli/io/files.h"
#include "clients/cli/io/json_output.h"
#include "clients/cli/io/text_output.h"
#include "clients/cli/visual/commands.h"
#include "clients/cli/visual/pair_events.h"
#include "clients/diagram/export.h"
#include "clients/diagram/history.h"
#include "services/common/duration_proto.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/common/repeated_member.h"
#include "services/common/signal_waiter.h"
#include "services/common/text_file.h"

namespace lamppost::cli {
namespace {

// How long to wait until all nodes have started to send events.
constexpr int64_t kTraceStartMs = 2000;
constexpr int kTracePollMs = 20;

void PrintMessage(Context* context, const std::string& text) {
  *context->io().err << text << "\n" << std::flush;
}

// Waits until `for_ms` has passed or a signal arrives. Calls `poll` every few milliseconds, and ends early if
// it returns false.
void Await(SignalWaiter* signals, std::optional<int64_t> for_ms, absl::FunctionRef<bool()> poll) {
  const absl::Time end = for_ms ? absl::Now() + absl::Milliseconds(*for_ms) : absl::InfiniteFuture();
  while (absl::Now() < end && poll()) {
    if (signals->WaitOrWake(kTracePollMs) == SignalWaiter::Woken::kBySignal) return;
  }
  signals->Wake();
  signals->Wait();  // Lets a signal end the drawing.
}

class BothReceivers : public client::TraceReceiver {
 public:
  // `second` may be null.
  BothReceivers(TraceReceiver* first, TraceReceiver* second) : first_(first), second_(second) {}

  void OnMessage(size_t node, const kv::v1::TraceResponse& message) override {
    first_->OnMessage(node, message);
    if (second_ != nullptr) second_->OnMessage(node, message);
  }
  void OnBroken(size_t node, const absl::Status& status) override {
    first_->OnBroken(node, status);
    if (second_ != nullptr) second_->OnBroken(node, status);
  }

 private:
  TraceReceiver* const first_;
  TraceReceiver* const second_;
};

// Traces all members until --for has passed or a signal arrives. Without --output, it prints the events
// instead of returning them. Returns an error if no node could be traced.
absl::StatusOr<std::vector<diagram::Event>> TraceNodes(Context* context) {
  SignalWaiter signals;  // Before gRPC starts threads.
  const TraceArguments& arguments = context->arguments().trace;
  const absl::StatusOr<Directory> directory = Directory::Fetch(context);
  if (!directory.ok()) return directory.status();
  std::optional<TracePrinter> printer;
  if (arguments.outputs.empty()) printer.emplace(directory->entries(), arguments.draw.keys, &context->time());
  TraceRecorder recorder(directory->entries(),
                         printer ? TraceRecorder::Keep::kLatest : TraceRecorder::Keep::kFirst);
  BothReceivers receivers(&recorder, printer ? &*printer : nullptr);
  std::vector<Address> addresses;
  for (const DirectoryEntry& entry : directory->entries()) addresses.push_back(entry.address);
  client::TraceFeed feed(addresses, context->credentials(), &receivers);
  feed.Start();
  recorder.AwaitAll(kTraceStartMs);
  const auto untraced = recorder.UntracedNodes();
  for (const auto& [node_id, status] : untraced) {
    PrintMessage(context, absl::StrCat("lamppost: node ", Printable(node_id),
                                       " is not traced yet: ", Printable(status.message())));
  }
  if (untraced.size() == directory->entries().size()) return untraced.begin()->second;
  PrintMessage(context, absl::StrCat("tracing ", directory->entries().size() - untraced.size(), " of ",
                                     directory->entries().size(), " nodes"));
  std::ostream& out = *context->io().out;
  Await(&signals, arguments.for_ms, [&] { return !printer || out << printer->TakeLines() << std::flush; });
  feed.Stop();
  if (printer) {
    out << printer->TakeLines(/*held_ms=*/0) << std::flush;
    return std::vector<diagram::Event>();
  }
  if (recorder.IsFull()) {
    PrintMessage(context,
                 absl::StrCat("lamppost: only the first ", TraceRecorder::kEventsMax, " events are kept"));
  }
  return recorder.Events();
}

// Whether a line shows the event.
bool IsPrinted(const diagram::Event& event, const diagram::KeyFilter& keys) {
  const bool is_of_node = diagram::IsAboutNode(event) && !event.is_quiet;
  return is_of_node || diagram::IsAbout(event, keys);
}

int PrintStored(Context* context, const std::vector<diagram::Event>& events) {
  const absl::StatusOr<diagram::History> history = diagram::Build(events);
  if (!history.ok()) return context->Report(history.status());
  std::ostream& out = *context->io().out;
  diagram::LineTable table;
  const auto print = [&](const diagram::Event& event) {
    if (IsPrinted(event, context->arguments().trace.draw.keys)) out << table.LineOf(event);
  };
  std::vector<size_t> rows(history->points.size());
  std::iota(rows.begin(), rows.end(), 0);
  if (diagram::IsOfPair(*history)) diagram::SortByTime(*history, &rows);
  for (const size_t row : rows) {
    print(history->points[row].event);
    std::ranges::for_each(history->points[row].marks, print);
  }
  return kExitDone;
}

absl::StatusOr<std::vector<diagram::Event>> ParseTraceFile(absl::string_view bytes) {
  const absl::StatusOr<std::string> text = NormalizeText(bytes);
  if (!text.ok()) return text.status();
  size_t number = 0;
  for (const absl::string_view line : absl::StrSplit(*text, '\n')) {
    ++number;
    if (const absl::Status status = CheckMembersDiffer<Json>(line); !status.ok())
      return absl::InvalidArgumentError(absl::StrCat("line ", number, ": ", status.message()));
  }
  return diagram::ParseJsonl(*text);
}

absl::StatusOr<std::vector<diagram::Event>> ReadTrace(Context* context) {
  const std::string& path = context->arguments().trace.from_file;
  const absl::StatusOr<std::string> text = ReadInput(path, context->io().in);
  if (!text.ok()) return text.status();
  absl::StatusOr<std::vector<diagram::Event>> events = ParseTraceFile(*text);
  if (events.ok()) return events;
  return absl::InvalidArgumentError(absl::StrCat(path, ": ", events.status().message()));
}

}  // namespace

int RunTrace(Context* context) {
  const TraceArguments& arguments = context->arguments().trace;
  absl::StatusOr<TraceWriter> writer = TraceWriter::Open(arguments.outputs);
  if (!writer.ok()) return context->ReportUsage(writer.status().message());
  const bool is_stored = !arguments.from_file.empty();
  const auto events = is_stored ? ReadTrace(context) : TraceNodes(context);
  if (!events.ok() && is_stored) return context->ReportUsage(events.status().message());
  if (!events.ok()) return context->Report(events.status());
  if (arguments.outputs.empty()) return is_stored ? PrintStored(context, *events) : kExitDone;
  const absl::StatusOr<TraceSummary> summary = writer->Write(*events, arguments.draw, context->io().out);
  if (!summary.ok()) return context->Report(summary.status());
  for (const std::string& violation : summary->violations) {
    PrintMessage(context, absl::StrCat("lamppost: the trace is inconsistent: ", Printable(violation)));
  }
  PrintMessage(context,
               absl::StrCat(events->size(), " events, ", summary->arrows, " messages",
                            summary->paths.empty() ? "" : ": ", absl::StrJoin(summary->paths, ", ")));
  return summary->violations.empty() ? kExitDone : kExitFailed;
}

absl::StatusOr<TraceWriter> TraceWriter::Open(const std::vector<TraceOutput>& outputs) {
  TraceWriter writer;
  for (const TraceOutput& output : outputs) {
    Target target{output, nullptr};
    if (!output.path.empty()) {
      absl::StatusOr<std::unique_ptr<AtomicFile>> file = AtomicFile::Create(output.path);
      if (!file.ok()) return file.status();
      target.file = *std::move(file);
    }
    writer.targets_.push_back(std::move(target));
  }
  return writer;
}

absl::StatusOr<TraceSummary> TraceWriter::Write(const std::vector<diagram::Event>& events,
                                                const diagram::DrawOptions& options, std::ostream* out) {
  const absl::StatusOr<diagram::History> history = diagram::Build(events);
  if (!history.ok()) return history.status();
  TraceSummary summary;
  summary.arrows = history->arrows.size();
  summary.violations = history->violations;
  for (const Target& target : targets_) {
    const std::string text = RenderTrace(events, *history, target.output.form, options);
    if (target.file == nullptr) {
      if (*out << text << std::flush) continue;
      return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kFileNotWritten,
                       "cannot write the whole trace to standard output");
    }
    if (absl::Status status = target.file->Append(text); !status.ok()) return status;
    if (absl::Status status = target.file->Commit(); !status.ok()) return status;
    summary.paths.push_back(target.output.path);
  }
  return summary;
}

namespace {

constexpr char kUnknownNode[] = "?";

using diagram::Event;
using kv::v1::TraceEvent;

int64_t MicrosOf(const google::protobuf::Timestamp& time) {
  return time.seconds() * 1'000'000 + time.nanos() / 1000;
}

Event::Kind KindOf(kv::v1::TraceEventKind kind) {
  switch (kind) {
    case kv::v1::TRACE_EVENT_KIND_RECEIVE:
      return Event::Kind::kReceive;
    case kv::v1::TRACE_EVENT_KIND_WRITE:
      return Event::Kind::kWrite;
    case kv::v1::TRACE_EVENT_KIND_REQUEST:
      return Event::Kind::kRequest;
    case kv::v1::TRACE_EVENT_KIND_RESPONSE:
      return Event::Kind::kResponse;
    case kv::v1::TRACE_EVENT_KIND_PROGRESS:
      return Event::Kind::kProgress;
    case kv::v1::TRACE_EVENT_KIND_FOLLOW:
      return Event::Kind::kNote;
    case kv::v1::TRACE_EVENT_KIND_CONFLICT:
      return Event::Kind::kConflict;
    case kv::v1::TRACE_EVENT_KIND_DROP:
      return Event::Kind::kDrop;
    case kv::v1::TRACE_EVENT_KIND_DELAY:
      return Event::Kind::kDelay;
    case kv::v1::TRACE_EVENT_KIND_DUPLICATE:
      return Event::Kind::kDuplicate;
    default:
      return Event::Kind::kSend;
  }
}

std::string WhatOf(const TraceEvent& event) {
  switch (event.message()) {
    case kv::v1::TRACE_MESSAGE_KIND_GREETING:
      return "greeting";
    case kv::v1::TRACE_MESSAGE_KIND_HEARTBEAT:
      return "heartbeat";
    case kv::v1::TRACE_MESSAGE_KIND_PUSH:
      return "push";
    case kv::v1::TRACE_MESSAGE_KIND_CATCH_UP:
      return "catch-up";
    case kv::v1::TRACE_MESSAGE_KIND_FULL:
      return "full";
    case kv::v1::TRACE_MESSAGE_KIND_REPAIR:
      return "repair";
    case kv::v1::TRACE_MESSAGE_KIND_ANSWER:
      return "answer";
    default:
      if (event.kind() != kv::v1::TRACE_EVENT_KIND_WRITE) return "";
      return event.keys().empty() ? "record" : "write";
  }
}

// A refused message has no keys, because the receiver has not looked at them.
bool IsQuiet(const TraceEvent& event) {
  if (event.has_refusal()) return false;
  return event.has_primary() ? IsQuietAtPair(event) : event.keys().empty();
}

// Returns whether the event reports a fault of a message that was sent earlier.
bool IsMessageFault(const TraceEvent& event) {
  return event.kind() == kv::v1::TRACE_EVENT_KIND_DROP || event.kind() == kv::v1::TRACE_EVENT_KIND_DELAY ||
         event.kind() == kv::v1::TRACE_EVENT_KIND_DUPLICATE;
}

// Returns the event with the fields that both shapes report.
Event CommonPartOf(const std::string& node_id, const TraceEvent& traced) {
  Event event;
  event.kind = KindOf(traced.kind());
  event.node = node_id;
  event.counter = traced.counter();
  event.unix_us = MicrosOf(traced.at());
  if (!diagram::IsMark(event.kind)) event.previous_counter = traced.previous_counter();
  event.is_quiet = IsQuiet(traced);
  event.what = WhatOf(traced);
  event.refusal = traced.refusal_detail();
  event.keys.assign(traced.keys().begin(), traced.keys().end());
  event.entries = traced.entries();
  event.detail = traced.detail();
  event.delay_ms = MsOf(traced.delay());
  if (event.kind == Event::Kind::kRequest || event.kind == Event::Kind::kResponse) {
    event.what = std::exchange(event.detail, "");
    event.message.counter = traced.sent_counter();
  }
  if (event.kind == Event::Kind::kNote) {
    event.detail = absl::StrCat(traced.peer().empty() ? kUnknownNode : traced.peer(), "'s ",
                                std::exchange(event.what, ""), " raises the clock to ",
                                diagram::CounterText(event.counter), " (no event)");
  }
  if (!diagram::IsOfMessage(event.kind)) return event;
  if (traced.kind() != kv::v1::TRACE_EVENT_KIND_RECEIVE && traced.sent_counter() == 0) {
    event.message = {node_id, traced.peer(), traced.counter()};
    return event;
  }
  event.message = {traced.peer(), node_id, traced.sent_counter()};
  if (traced.kind() != kv::v1::TRACE_EVENT_KIND_DROP) return event;
  // The receiver has dropped the message, but the diagram shows the drop in the lane of the sender.
  event.node = traced.peer();
  event.counter = traced.sent_counter();
  return event;
}

// `former_primary`: see AddPairFacts.
Event EventOf(const std::string& node_id, const TraceEvent& traced,
              const std::optional<std::string>& former_primary = {}) {
  Event event = CommonPartOf(node_id, traced);
  // A fault is reported later than its message, or by the other node, so its role would mislead.
  if (!IsMessageFault(traced)) AddPairFacts(traced, former_primary, &event);
  return event;
}

// Returns what to add to a node's times to get the times of this host. The estimate `behind_us` includes the
// latency of the trace. Applying a small estimate would add more error than it removes, and a message could
// seem to arrive before it was sent.
int64_t ClockCorrectionUs(std::optional<int64_t> behind_us) {
  constexpr int64_t kNoiseUsMax = 50'000;
  return behind_us && std::abs(*behind_us) > kNoiseUsMax ? *behind_us : 0;
}

// Returns an event about the node itself instead of a message.
Event NodeEvent(Event::Kind kind, const std::string& node_id, int64_t unix_us, std::string detail) {
  Event event;
  event.kind = kind;
  event.node = node_id;
  event.unix_us = unix_us;
  event.detail = std::move(detail);
  return event;
}

// A sender may not know the receiver's id yet. Takes such ids from the events of the receivers, if those were
// traced.
void NameReceivers(std::vector<Event>* events) {
  std::map<std::pair<std::string, uint64_t>, std::string> receivers;
  for (const Event& event : *events) {
    if (!event.message.to.empty()) receivers[{event.message.from, event.message.counter}] = event.message.to;
  }
  for (Event& event : *events) {
    if (!diagram::IsOfMessage(event.kind)) continue;
    const auto receiver = receivers.find({event.message.from, event.message.counter});
    if (event.message.to.empty() && receiver != receivers.end()) event.message.to = receiver->second;
    if (event.message.from.empty() && !event.message.to.empty()) event.message.from = kUnknownNode;
    if (event.message.to.empty() && !event.message.from.empty()) event.message.to = kUnknownNode;
  }
}

}  // namespace

bool StreamEnd::OnFailedReconnect(const absl::Status& status) {
  return absl::StrContains(status.message(), "connection refused") && OnNewProcess();
}

// A process that has fallen silent may have been shut down while it was cut off.
bool StreamEnd::OnNewProcess() {
  if (absl::IsDeadlineExceeded(status_) || ErrorReason(status_) == reasons::kShuttingDown) return false;
  return !std::exchange(is_crash_, true);
}

Event StreamEnd::ToEvent(const std::string& node_id, uint64_t counter) const {
  if (is_crash_)
    return NodeEvent(Event::Kind::kCrash, node_id, unix_us_, "the connection broke without a shutdown");
  if (ErrorReason(status_) == reasons::kShuttingDown)
    return NodeEvent(Event::Kind::kStop, node_id, unix_us_, "stopped");
  Event note = NodeEvent(Event::Kind::kNote, node_id, unix_us_, "is unreachable (down or partitioned)");
  note.counter = counter;
  return note;
}

TracePrinter::TracePrinter(const std::vector<DirectoryEntry>& nodes, diagram::KeyFilter keys,
                           client::TimeSource* time)
    : keys_(std::move(keys)), time_(time), began_unix_us_(absl::ToUnixMicros(absl::Now())) {
  for (const DirectoryEntry& entry : nodes) nodes_.emplace_back().node_id = entry.node_id;
}

void TracePrinter::Hold(uint64_t counter, Event event) {
  if (!IsPrinted(event, keys_)) return;
  Order order = {counter, diagram::IsOfProcess(event.kind), event.node, diagram::IsMark(event.kind)};
  held_.emplace(std::move(order), Held{time_->NowMs(), std::move(event)});
}

void TracePrinter::HoldGap(Node* node, uint64_t counter_after) {
  if (std::exchange(node->has_gap, true)) return;
  Event gap = NodeEvent(Event::Kind::kGap, node->node_id, 0, "");
  gap.counter = counter_after;
  Hold(node->counter, std::move(gap));
}

void TracePrinter::OnMessage(size_t index, const kv::v1::TraceResponse& message) {
  absl::MutexLock lock(&mutex_);
  Node& node = nodes_[index];
  const bool is_new_process = node.boot_id != message.boot_id();
  if (is_new_process && node.end && node.end->OnNewProcess())
    Hold(node.counter, node.end->ToEvent(node.node_id, node.counter));
  node.end.reset();
  if (is_new_process) node.counter = message.clock().counter();
  if (is_new_process) node.primary.reset();
  if (is_new_process && (node.boot_id || (node.is_broken && MicrosOf(message.started_at()) > began_unix_us_)))
    Hold(node.counter, NodeEvent(Event::Kind::kStart, node.node_id, MicrosOf(message.started_at()), ""));
  // A node is traced only a moment after its start.
  if (std::exchange(node.is_broken, false)) HoldGap(&node, message.clock().counter());
  if (message.left_out() > 0) HoldGap(&node);
  node.boot_id = message.boot_id();
  for (const TraceEvent& traced : message.events()) {
    if (held_.size() >= kHeldMax) return HoldGap(&node);
    node.has_gap = false;
    if (!IsMessageFault(traced)) node.counter = traced.counter();
    Event event = EventOf(node.node_id, traced, node.primary);
    if (traced.kind() == kv::v1::TRACE_EVENT_KIND_PAIR) node.primary = traced.primary();
    const uint64_t counter = event.counter;
    Hold(counter, std::move(event));
  }
}

void TracePrinter::OnBroken(size_t index, const absl::Status& status) {
  absl::MutexLock lock(&mutex_);
  Node& node = nodes_[index];
  node.is_broken = true;
  if (!node.boot_id || (node.end && !node.end->OnFailedReconnect(status))) return;
  if (!node.end) node.end.emplace(status, absl::ToUnixMicros(absl::Now()));
  node.has_gap = false;
  Hold(node.counter, node.end->ToEvent(node.node_id, node.counter));
}

std::string TracePrinter::TakeLines(int64_t held_ms) {
  absl::MutexLock lock(&mutex_);
  const int64_t due_ms = time_->NowMs() - held_ms;
  const auto end = std::find_if(held_.rbegin(), held_.rend(), [&](const auto& entry) {
                     return entry.second.arrived_ms <= due_ms;
                   }).base();
  std::string lines = table_.HeaderFor(std::ranges::max(nodes_, {}, &Node::counter).counter);
  for (auto it = held_.begin(); it != end; it = held_.erase(it)) lines += table_.LineOf(it->second.event);
  return lines;
}

// A node reports the events of calls at once, and the others only after their commit.
void TraceRecorder::Process::Add(const TraceEvent& event) {
  auto place = events.end();
  for (auto it = events.end(); !IsMessageFault(event) && it != events.begin();) {
    if (IsMessageFault(*--it)) continue;
    if (it->counter() <= event.counter()) break;
    place = it;
  }
  events.insert(place, event);
}

TraceRecorder::TraceRecorder(std::vector<DirectoryEntry> nodes, Keep keep) : keep_(keep) {
  for (DirectoryEntry& entry : nodes) {
    Node node;
    node.node_id = std::move(entry.node_id);
    nodes_.push_back(std::move(node));
  }
}

void TraceRecorder::OnMessage(size_t node_index, const kv::v1::TraceResponse& message) {
  absl::MutexLock lock(&mutex_);
  Node& node = nodes_[node_index];
  const bool is_known = !node.processes.empty() && node.processes.back().boot_id == message.boot_id();
  if (!is_known) {
    if (!node.processes.empty() && node.processes.back().end) node.processes.back().end->OnNewProcess();
    Process process;
    process.boot_id = message.boot_id();
    process.started_unix_us = MicrosOf(message.started_at());
    node.processes.push_back(std::move(process));
  }
  Process& process = node.processes.back();
  if (message.left_out() > 0 || process.end) process.AddGap();
  process.end.reset();
  for (const TraceEvent& event : message.events()) {
    if (!event.keys().empty() || event.kind() == kv::v1::TRACE_EVENT_KIND_REQUEST)
      load_ += event.kind() == kv::v1::TRACE_EVENT_KIND_WRITE ? event.entries() : 1;
    if (keep_ == Keep::kLatest || events_++ < kEventsMax) process.Add(event);
  }
  if (keep_ != Keep::kLatest) return;
  if (!message.events().empty()) {
    // The fastest message shows the difference best.
    const int64_t behind_us = absl::ToUnixMicros(absl::Now()) - MicrosOf(message.events().rbegin()->at());
    node.behind_us = std::min(node.behind_us.value_or(behind_us), behind_us);
  }
  DropOldest(&node);
}

// Drops the older half of the events at once, so that this is rare. Keeps its writes and their messages, up
// to a limit, so that many reads do not displace them.
void TraceRecorder::DropOldest(Node* node) {
  constexpr size_t kProcessesMax = 10;
  if (node->processes.size() > kProcessesMax) node->processes.erase(node->processes.begin());
  Process& latest = node->processes.back();
  const size_t count = latest.events.size();
  if (count <= kLatestMax) return;
  size_t loud = 0;  // In the older half.
  for (size_t i = 0; i < count / 2; ++i) loud += IsQuiet(latest.events[i]) ? 0 : 1;
  std::vector<TraceEvent> kept;
  std::vector<size_t> gaps;
  auto gap = latest.gaps.begin();
  for (size_t i = 0; i <= count; ++i) {
    for (; gap != latest.gaps.end() && *gap == i; ++gap) {
      if (gaps.empty() || gaps.back() != kept.size()) gaps.push_back(kept.size());
    }
    if (i == count) break;
    const bool is_old = i < count / 2;
    if (is_old && (IsQuiet(latest.events[i]) || loud-- > kLatestMax / 4)) continue;
    kept.push_back(std::move(latest.events[i]));
  }
  latest.events = std::move(kept);
  latest.gaps = std::move(gaps);
}

void TraceRecorder::OnBroken(size_t node_index, const absl::Status& status) {
  absl::MutexLock lock(&mutex_);
  Node& node = nodes_[node_index];
  node.last = status;
  if (node.processes.empty()) {
    if (node.missed_unix_us == 0) node.missed_unix_us = absl::ToUnixMicros(absl::Now());
    return;
  }
  std::optional<StreamEnd>& end = node.processes.back().end;
  if (end) {
    end->OnFailedReconnect(status);
  } else {
    end.emplace(status, absl::ToUnixMicros(absl::Now()));
  }
}

bool TraceRecorder::AwaitAll(int64_t timeout_ms) {
  const auto all = [this]() ABSL_SHARED_LOCKS_REQUIRED(mutex_) {
    return std::all_of(nodes_.begin(), nodes_.end(),
                       [](const Node& node) { return !node.processes.empty(); });
  };
  absl::MutexLock lock(&mutex_);
  return mutex_.AwaitWithTimeout(absl::Condition(&all), absl::Milliseconds(timeout_ms));
}

std::map<std::string, absl::Status> TraceRecorder::UntracedNodes() const {
  absl::MutexLock lock(&mutex_);
  std::map<std::string, absl::Status> untraced;
  for (const Node& node : nodes_) {
    if (node.processes.empty()) untraced[node.node_id] = node.last;
  }
  return untraced;
}

void TraceRecorder::MoveToFaultCall(Event* note) const {
  constexpr int64_t kLatenessUsMax = 2'000'000;  // An older call has caused another change.
  absl::MutexLock lock(&mutex_);
  const auto node = std::ranges::find(nodes_, note->node, &Node::node_id);
  if (node == nodes_.end() || node->processes.empty()) return;
  const std::vector<TraceEvent>& events = node->processes.back().events;
  const auto call = std::find_if(events.rbegin(), events.rend(), [&](const TraceEvent& event) {
    return event.counter() <= note->counter && HasChangedFaults(event);
  });
  if (call == events.rend()) return;
  const int64_t unix_us = MicrosOf(call->at()) + ClockCorrectionUs(node->behind_us);
  if (note->unix_us - unix_us > kLatenessUsMax) return;
  note->counter = call->counter();
  note->unix_us = unix_us;
}

size_t TraceRecorder::Load() const {
  absl::MutexLock lock(&mutex_);
  return load_;
}

void TraceRecorder::AddGaps() {
  absl::MutexLock lock(&mutex_);
  for (Node& node : nodes_) {
    if (!node.processes.empty() && !node.processes.back().end) node.processes.back().AddGap();
  }
}

bool TraceRecorder::IsFull() const {
  absl::MutexLock lock(&mutex_);
  return events_ > kEventsMax;
}

// Returns "A" for the first process of node A, and "A/2", … for the others. Numbers traced processes first,
// in order, and then those that occur only in the vector clocks of other nodes.
TraceRecorder::ProcessNames TraceRecorder::NamesOfProcesses() const {
  ProcessNames names;
  std::map<std::string, size_t> counts;
  const auto name = [&](const std::string& node_id, uint64_t boot_id) {
    const auto [it, is_new] = names.try_emplace({node_id, boot_id});
    if (!is_new) return;
    ++counts[node_id];
    const size_t number = counts[node_id];
    it->second = number == 1 ? node_id : absl::StrCat(node_id, "/", number);
  };
  for (const Node& node : nodes_) {
    for (const Process& process : node.processes) name(node.node_id, process.boot_id);
  }
  for (const Node& node : nodes_) {
    for (const Process& process : node.processes) {
      for (const TraceEvent& event : process.events) {
        for (const kv::v1::VectorEntry& entry : event.vector()) name(entry.node_id(), entry.boot_id());
      }
    }
  }
  return names;
}

// Collects the events that report dropped, delayed and duplicated messages. These events may arrive much
// later than the event of the sending, or from the receiver, but the trace shows them right after the
// sending.
TraceRecorder::MessageFaults TraceRecorder::FindMessageFaults() const {
  MessageFaults faults;
  for (const Node& node : nodes_) {
    for (const Process& process : node.processes) {
      for (const TraceEvent& traced : process.events) {
        if (IsMessageFault(traced)) {
          Event fault = EventOf(node.node_id, traced);
          faults.emplace(std::pair(fault.message.from, fault.message.counter), fault);
        }
      }
    }
  }
  return faults;
}

void TraceRecorder::AddEvents(const Node& node, const Process& process, const ProcessNames& names,
                              const MessageFaults& faults, diagram::Quiet quiet,
                              std::vector<Event>* events) const {
  auto gap = process.gaps.begin();
  std::optional<std::string> primary;  // By the latest PAIR note.
  for (size_t i = 0; i <= process.events.size(); ++i) {
    if (gap != process.gaps.end() && *gap == i) {
      events->push_back(NodeEvent(Event::Kind::kGap, node.node_id, 0, "events may be missing"));
      ++gap;
    }
    if (i == process.events.size() || IsMessageFault(process.events[i])) continue;
    if (quiet == diagram::Quiet::kHidden && IsQuiet(process.events[i])) continue;
    Event event = EventOf(node.node_id, process.events[i], primary);
    if (process.events[i].kind() == kv::v1::TRACE_EVENT_KIND_PAIR) primary = process.events[i].primary();
    event.unix_us += ClockCorrectionUs(node.behind_us);
    for (const kv::v1::VectorEntry& entry : process.events[i].vector()) {
      event.vector[names.at({entry.node_id(), entry.boot_id()})] = entry.events();
    }
    events->push_back(event);
    if (event.kind != Event::Kind::kSend) continue;
    const auto [first, last] = faults.equal_range({event.message.from, event.message.counter});
    for (auto fault = first; fault != last; ++fault) events->push_back(fault->second);
  }
}

// Adds the start of a process, or a gap. The first process normally started before the trace. If it was
// unreachable at first, it may have started during the trace: compares its start with the time of the first
// failure, although these times come from the clocks of different hosts.
void TraceRecorder::AddStart(const Node& node, const Process& process, std::vector<Event>* events) {
  const bool is_first = &process == &node.processes.front();
  if (is_first && node.missed_unix_us == 0) return;
  if (is_first && process.started_unix_us < node.missed_unix_us) {
    events->push_back(NodeEvent(Event::Kind::kGap, node.node_id, 0, "earlier events are missing"));
    return;
  }
  events->push_back(NodeEvent(Event::Kind::kStart, node.node_id,
                              process.started_unix_us + ClockCorrectionUs(node.behind_us),
                              is_first ? "started" : "restarted"));
}

std::vector<Event> TraceRecorder::Events(diagram::Quiet quiet) const {
  absl::MutexLock lock(&mutex_);
  const ProcessNames names = NamesOfProcesses();
  const MessageFaults faults = FindMessageFaults();
  std::vector<Event> events;
  for (const Node& node : nodes_) {
    if (node.processes.empty()) {
      events.push_back(NodeEvent(Event::Kind::kGap, node.node_id, 0, "never reached"));
    }
    for (const Process& process : node.processes) {
      AddStart(node, process, &events);
      AddEvents(node, process, names, faults, quiet, &events);
      if (!process.end) continue;
      const auto latest = std::find_if_not(process.events.rbegin(), process.events.rend(), IsMessageFault);
      events.push_back(
          process.end->ToEvent(node.node_id, latest == process.events.rend() ? 0 : latest->counter()));
    }
  }
  NameReceivers(&events);
  return events;
}

}  // namespace lamppost::cli
