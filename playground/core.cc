// The WebAssembly side of the playground: runs the commands of golden scripts on the production replicators,
// and answers with states and drawings. core.js is the other side.
#include <unistd.h>

#include <algorithm>
#include <optional>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "clients/diagram/export.h"
#include "clients/diagram/svg.h"
#include "nlohmann/json.hpp"
#include "playground/views.h"
#include "services/kv/core/store/transaction.h"
#include "services/kv/core/testing/script.h"
#include "services/kv/core/testing/store_audit.h"
#include "tests/mutations/mutation.h"

namespace lamppost::playground {
namespace {

using diagram::Event;
using kv::testing::CrashPoint;
using kv::testing::NodeIndex;
using kv::testing::Packet;
using Json = nlohmann::ordered_json;

constexpr size_t kEventsMax = 2000;
constexpr size_t kListedPacketsMax = 150;  // Applies separately to packets with and without keys.

std::string Dump(const Json& json) {
  return json.dump(-1, ' ', false, Json::error_handler_t::replace);
}

kv::TracePoint PointOfPacket(const Packet& packet) {
  return std::visit([](const auto& body) { return kv::PointOf(body); }, packet.body);
}

// Only messages with writes advance the clocks.
bool IsEvent(const Packet& packet) {
  return !packet.IsAnswer() && !EntriesOf(std::get<kv::SyncMessage>(packet.body)).empty();
}

// A script that keeps its latest events for the diagram.
class ObservedScript : public kv::testing::Script {
 public:
  // All events so far, and those that the diagram shows by default.
  size_t event_count() const { return event_count_; }
  size_t visible_count() const { return visible_count_; }
  int64_t latest_us() const { return latest_us_; }

  std::string StateJson() {
    std::vector<std::string> details;
    Json state = {{"nowMs", cluster().now_ms()}, {"hasSession", has_session()}, {"nodes", Json::array()}};
    for (NodeIndex node = 0; node < cluster().size(); ++node) {
      state["nodes"].push_back({{"id", Id(node)}, {"faults", FaultsJson(node)}, {"mayRead", MayRead(node)}});
      const auto data = cluster().disk(node).Scan(kv::Space::kData, "", "");
      details.push_back(cluster().IsUp(node) ? NodeJson(cluster().replicator(node), cluster().counter(node),
                                                        data.get(), cluster().WallMs(node))
                                             : "null");
    }
    return absl::StrCat("[", Dump(state), ",[", absl::StrJoin(details, ","), "]]");
  }

  std::string WireJson() {
    Json messages = Json::array();
    size_t listed[2] = {};
    for (const std::deque<Packet>* packets : {&held(), &std::as_const(cluster().wire())}) {
      for (const Packet& packet : *packets) {
        const Event event = EventOf(Event::Kind::kSend, PointOfPacket(packet));
        if (++listed[event.keys.empty()] > kListedPacketsMax) continue;
        messages.push_back({packet.number, Id(packet.from), Id(packet.to), event.counter, packet.sent_ms,
                            packet.due_ms, packets == &held(), event.what, event.detail});
      }
    }
    return Dump({{"nowMs", cluster().now_ms()}, {"messages", std::move(messages)}});
  }

  // Returns a history that is long enough for the request to draw.
  diagram::History BuildHistory(const Json& request) {
    const bool is_latest =
        request["until"] == latest_us_ && !request.contains("steps") && request.value("key", "").empty();
    auto first = is_latest ? events_.end() : events_.begin();
    for (size_t count = 2 * request.value("events", size_t{0}); count > 0 && first != events_.begin();) {
      if (!(--first)->is_quiet && !diagram::IsMark(first->kind)) --count;
    }
    std::vector<Event> events;
    std::copy_if(events_.begin(), first, std::back_inserter(events), [](const Event& event) {
      return diagram::IsOfProcess(event.kind) && event.kind != Event::Kind::kNote;
    });
    events.insert(events.end(), first, events_.end());
    std::vector<std::string> ids;
    for (NodeIndex node = 0; node < cluster().size(); ++node) ids.push_back(Id(node));
    diagram::History history = diagram::Build(std::move(events), ids).value_or(diagram::History());
    diagram::OrderByVectors(&history);
    return history;
  }

 private:
  struct Lane {
    bool is_up = false;
    uint64_t starts = 0;
    uint64_t counter = 0;                // Before the present group.
    std::vector<uint64_t> vector_clock;  // For each node, the Stamp of its latest known event.
  };

  bool SwitchBugOn(const std::string& name) override {
    const std::optional<Mutation> bug = name == "none" ? Mutation::kNone : mutation::Find(name);
    if (bug) mutation::SetActive(*bug);
    return bug.has_value();
  }

  void OnReceived(NodeIndex node, const Packet& packet) override {
    Lane& lane = LaneOf(node);
    for (size_t i = 0; i < packet.vector_clock.size(); ++i)
      lane.vector_clock[i] = std::max(lane.vector_clock[i], packet.vector_clock[i]);
    if (std::exchange(lane.counter, cluster().counter(node)) == cluster().counter(node) || IsEvent(packet))
      return;
    Event note =
        diagram::MakeNote("", cluster().counter(node),
                          absl::StrCat(packet.IsAnswer() ? "an answer" : "a heartbeat", " from ",
                                       Id(packet.from), " raises the clock to ", cluster().counter(node)));
    note.is_quiet = true;
    Append(node, std::move(note));
  }

  void OnReceiving(const Packet& packet) override {
    if (!IsEvent(packet)) return;
    receipt_ = EventOfPacket(Event::Kind::kReceive, packet);
    receipt_->counter = cluster().counter(packet.to) + 1;
  }

  void OnCommitted(NodeIndex node, const kv::Output& output, CrashPoint crash) override {
    Script::OnCommitted(node, output, crash);
    if (events_.size() > kEventsMax) events_.erase(events_.begin(), events_.end() - kEventsMax / 2);
    Lane& lane = LaneOf(node);
    const uint64_t counter_before = std::exchange(lane.counter, cluster().counter(node));
    if (!std::exchange(lane.is_up, true) && lane.starts++ > 0) AppendOfProcess(node, Event::Kind::kStart);
    group_start_ = events_.size();
    if (receipt_) Insert(node, *receipt_);
    const auto writes = OwnWrites(output.batch);
    for (const auto& [counter, entries] : writes) AddWrite(node, counter, entries);
    ExplainGroup(node, output, counter_before);
    receipt_.reset();
    for (const kv::Reply& reply : output.replies) {
      if (!reply.result.ok() || writes.count(reply.result->version.counter) > 0) continue;
      const char* const what =
          reply.result->replayed ? "answers a retry with " : "acknowledges, but does not keep, ";
      Note(node, absl::StrCat(what, "the write ", ToString(reply.result->version)));
    }
  }

  void OnSent(Packet* packet) override {
    packet->vector_clock = LaneOf(packet->from).vector_clock;
    packet->vector_clock[packet->from] = Stamp(packet->from, packet->clock().counter);
    if (!IsEvent(*packet)) return;
    Insert(packet->from, EventOfPacket(Event::Kind::kSend, *packet));
    Event delay = EventOfPacket(Event::Kind::kDelay, *packet);
    delay.delay_ms = cluster().FaultOf(packet->from, packet->to).delay_ms;
    if (delay.delay_ms > 0) Insert(packet->from, std::move(delay));
  }

  void OnLost(const Packet& packet) override {
    if (!IsEvent(packet)) return;
    Event drop = EventOfPacket(Event::Kind::kDrop, packet);
    const auto send = std::find_if(events_.rbegin(), events_.rend(), [&drop](const Event& event) {
      return event.kind == Event::Kind::kSend && event.message == drop.message;
    });
    if (send != events_.rend()) events_.insert(send.base(), Completed(packet.from, std::move(drop)));
  }

  void OnRead(NodeIndex node, const std::string& key, const kv::Version* version) override {
    bool is_stale = false;
    for (NodeIndex other = 0; other < cluster().size(); ++other) {
      const auto versions = kv::testing::Dump(cluster().disk(other), kv::testing::Tombstones::kIncluded);
      const auto found = versions.find(key);
      if (found == versions.end()) continue;
      is_stale |=
          version == nullptr ? found->second.value.has_value() : version->timestamp < found->second.timestamp;
    }
    kv::Transaction reader(&cluster().disk(node), /*table=*/nullptr, cluster().WallMs(node));
    std::optional<kv::Value> value = reader.Find(key) == nullptr ? std::nullopt : version->value;
    if (value && HasFields(value->kind)) value = reader.Open(key, value->kind)->ReadPage().value;
    Note(node, absl::StrCat(is_stale ? "stale " : "", "read of ", key, ": ",
                            value ? ToString(*value) : "no value"));
  }

  void OnCommand(const Words& words) override {
    const std::string& verb = words[0];
    for (NodeIndex node = 0; node < cluster().size(); ++node) {
      if (!cluster().IsUp(node) && std::exchange(LaneOf(node).is_up, false)) {
        AppendOfProcess(node, verb == "stop" ? Event::Kind::kStop : Event::Kind::kCrash);
      }
    }
    if (verb == "mend" && words.size() == 1 && cluster().size() > 0) return Note(0, "all links healed");
    constexpr std::pair<const char*, const char*> kNotes[] = {
        {"cut", "cut"},          {"delay", "delayed"},   {"lose", "drops messages"},
        {"mend", "healed"},      {"pause", "paused"},    {"resume", "resumed"},
        {"save", "disk copied"}, {"wipe", "disk wiped"}, {"restore", "old copy restored"}};
    for (const auto& [command, text] : kNotes) {
      if (verb != command || words.size() < 2) continue;
      const size_t arrow = words[1].find("->");
      const std::string to = arrow != std::string::npos              ? words[1].substr(arrow + 2)
                             : words.size() > 2 && verb != "restore" ? words[2]
                                                                     : "";
      Note(cluster().Find(words[1].substr(0, arrow)),
           to.empty() ? text : absl::StrCat(to == "*" ? "all links" : "link to " + to, ": ", text));
    }
  }

  // Adds notes about the numbers that no visible event has taken, and about a receipt without an effect.
  void ExplainGroup(NodeIndex node, const kv::Output& output, uint64_t counter_before) {
    const auto has = [this](const auto& is_wanted) {
      return std::any_of(events_.begin() + group_start_, events_.end(), is_wanted);
    };
    if (!has([](const Event& event) { return !event.is_quiet; })) return;
    // Replicator::Begin takes at most one number that is neither a write nor a message.
    const uint64_t first = counter_before + 1;
    const bool is_sent =
        std::any_of(output.messages.begin(), output.messages.end(), [first](const kv::OutgoingMessage& each) {
          return each.message.clock.counter == first && !EntriesOf(each.message).empty();
        });
    if (!is_sent && first + 1 == events_[group_start_].counter)
      Insert(node, diagram::MakeNote("", first,
                                     absl::StrCat("saves its progress, an event with the number ", first)));
    if (has([](const Event& event) { return event.kind == Event::Kind::kConflict; })) {
      Note(node, absl::StrCat("records the conflict in the ledger and replicates it; its clock is now ",
                              LaneOf(node).counter));
    }
    if (!receipt_ || output.answers.empty() || output.answers.back().answer.refusal == kv::Refusal::kNone)
      return;
    Note(node, absl::StrCat("ignores it: ", ToString(output.answers.back().answer.refusal)));
  }

  void AddWrite(NodeIndex node, uint64_t counter, const std::vector<kv::KeyedVersion>& entries) {
    kv::TracePoint point;
    kv::Describe(entries, &point);
    Event write = EventOf(Event::Kind::kWrite, std::move(point));
    write.counter = counter;
    write.what = write.keys.empty() ? "record" : "write";
    Insert(node, std::move(write));
    for (const kv::KeyedVersion& entry : entries) {
      if (!kv::IsConflictKey(entry.key) || !entry.version.value) continue;
      const auto conflict = kv::ReadConflict(entry.key, entry.version);
      if (conflict.ok() && conflict->resolution == kv::Resolution::kOpen)
        Insert(node, MarkOf(*conflict, receipt_ ? receipt_->counter : counter));
    }
  }

  Event EventOfPacket(Event::Kind kind, const Packet& packet) {
    Event event = EventOf(kind, PointOfPacket(packet));
    event.message = {Id(packet.from), Id(packet.to), event.counter,
                     std::get<kv::SyncMessage>(packet.body).boot_id};
    return event;
  }

  Event Completed(NodeIndex node, Event event) {
    event.node = Id(node);
    event.unix_us = latest_us_ = std::max<int64_t>(latest_us_ + 1, cluster().now_ms() * 1000);
    ++event_count_;
    if (!event.is_quiet) ++visible_count_;
    return event;
  }

  // Inserts an event of the present group by its counter.
  void Insert(NodeIndex node, Event event) {
    for (NodeIndex other = 0; other < cluster().size(); ++other) {
      event.vector[Id(other)] = other == node ? Stamp(node, event.counter) : LaneOf(node).vector_clock[other];
    }
    const auto next = std::find_if(events_.begin() + group_start_, events_.end(),
                                   [&event](const Event& other) { return other.counter > event.counter; });
    events_.insert(next, Completed(node, std::move(event)));
  }

  void Append(NodeIndex node, Event event) { events_.push_back(Completed(node, std::move(event))); }
  void Note(NodeIndex node, std::string text) {
    Append(node, diagram::MakeNote("", LaneOf(node).counter, std::move(text)));
  }
  void AppendOfProcess(NodeIndex node, Event::Kind kind) {
    Event event;
    event.kind = kind;
    Append(node, std::move(event));
  }

  Json FaultsJson(NodeIndex node) {
    Json faults = Json::array();
    if (cluster().IsPaused(node)) faults.push_back({{"pause", true}});
    for (NodeIndex to = 0; to < cluster().size(); ++to) {
      const kv::LinkFault fault = cluster().FaultOf(node, to);
      if (!fault.IsNone())
        faults.push_back({{"to", Id(to)},
                          {"cut", fault.cut},
                          {"delay", DurationJson(static_cast<int64_t>(fault.delay_ms))},
                          {"drop", fault.drop}});
    }
    return faults;
  }

  // A number that grows with each event of the node, even if a restart sets its clock back.
  uint64_t Stamp(NodeIndex node, uint64_t counter) {
    return (LaneOf(node).starts - 1) * 1'000'000'000'000 + counter;
  }
  const std::string& Id(NodeIndex node) { return cluster().spec(node).address; }
  Lane& LaneOf(NodeIndex node) {
    lanes_.resize(cluster().size());
    lanes_[node].vector_clock.resize(cluster().size());
    return lanes_[node];
  }

  std::vector<Lane> lanes_;
  std::vector<Event> events_;
  size_t group_start_ = 0;        // The first event of the present group.
  std::optional<Event> receipt_;  // Of the present group, until its commit.
  size_t event_count_ = 0;
  size_t visible_count_ = 0;
  int64_t latest_us_ = 0;
};

// Answers the requests of core.js.
class Core {
 public:
  std::string Answer(const Json& request) {
    const std::string verb = request[0];
    const Json& argument = request[1];
    if (verb == "state") return script_.StateJson();
    if (verb == "wire") return script_.WireJson();
    if (verb == "play") return Dump(script_.Play(argument));
    if (verb == "draw")
      return recording_ ? Draw(*recording_, argument) : Draw(script_.BuildHistory(argument), argument);
    if (verb == "open") return Open(argument);
    const absl::StatusOr<std::string> output = script_.Run(argument);
    if (!output.ok()) return Error(output.status());
    return Dump({{"output", *output},
                 {"events", script_.event_count()},
                 {"visibleEvents", script_.visible_count()},
                 {"untilUs", script_.latest_us()}});
  }

 private:
  static std::string Error(const absl::Status& status) {
    return Dump({{"error", std::string(status.message())}});
  }

  // Keeps the events of a simulator's run for the diagram.
  std::string Open(const std::string& jsonl) {
    auto events = diagram::ParseJsonl(jsonl);
    auto history = events.ok() ? diagram::Build(*std::move(events)) : events.status();
    if (!history.ok()) return Error(history.status());
    recording_ = *std::move(history);
    return "{}";
  }

  // The request is that of `draw` in clients/console/backend.js, with `until` in microseconds.
  static std::string Draw(const diagram::History& history, const Json& request) {
    diagram::DrawOptions options;
    options.quiet = request.value("allEvents", false) ? diagram::Quiet::kShown : diagram::Quiet::kHidden;
    options.keys = diagram::ParseKeyFilter(request.value("key", ""));
    options.width = request.value("width", options.width);
    options.window = {request["events"], request["until"], request.value("steps", 0)};
    if (!request.value("files", false)) return diagram::RenderUpdate(history, options);
    return Dump(
        {{"svg", diagram::RenderSvg(history, options)}, {"html", diagram::RenderHtml(history, options)}});
  }

  ObservedScript script_;
  std::optional<diagram::History> recording_;
};

// One instance, and the buffer for its requests and answers.
struct Handle {
  Core core;
  std::string buffer;
};

}  // namespace

extern "C" {

Handle* create() {
  return new Handle;
}

// Returns the place for a request of this size.
char* reserve(Handle* handle, size_t bytes) {
  handle->buffer.resize(bytes);
  return handle->buffer.data();
}

// Answers the request. The answer ends with a NUL, and is valid until the next call.
const char* answer(Handle* handle) {
  handle->buffer = handle->core.Answer(Json::parse(handle->buffer));
  return handle->buffer.c_str();
}

// All state of the program lies below this address.
void* heap_end() {
  return sbrk(0);
}

}  // extern "C"

}  // namespace lamppost::playground
