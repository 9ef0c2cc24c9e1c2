#include "clients/diagram/history.h"

#include <algorithm>
#include <map>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_replace.h"
#include "absl/strings/strip.h"
#include "clients/diagram/event.h"
#include "services/common/error.h"
#include "services/common/reasons.h"

namespace lamppost::diagram {
namespace {

absl::Status Invalid(const Event& event, absl::string_view why) {
  return InvalidInput(reasons::kTraceInvalid, Printable(absl::StrCat(NameOf(event.kind), " ", event.counter,
                                                                     " of node '", event.node, "': ", why)));
}

absl::Status Check(const Event& event) {
  if (event.node.empty()) return Invalid(event, "the node is missing");
  if (!IsOfMessage(event.kind)) return absl::OkStatus();
  if (event.message.from.empty() || event.message.to.empty()) return Invalid(event, "the message is missing");
  const bool is_receive = event.kind == Event::Kind::kReceive;
  if ((is_receive ? event.message.to : event.message.from) != event.node) {
    return Invalid(event, is_receive ? "the message is to another node" : "the message is from another node");
  }
  return absl::OkStatus();
}

// Creates the event for a mark whose event is missing in the trace.
Event MakeMissingEvent(Event mark) {
  if (mark.kind != Event::Kind::kConflict) mark.kind = Event::Kind::kSend;
  return mark;
}

// Identifies points by the order of their arrival; Sorted() assigns the final indices.
class Builder {
 public:
  Builder(std::vector<Event> events, const std::vector<std::string>& nodes) {
    AddEvents(std::move(events), nodes);
  }

  bool IsTooLarge() const { return points_.size() > kSeenMax / std::max<size_t>(1, lanes_.size()); }

  History Finish() {
    SetOrders();
    MatchMessages();
    CheckCounters();
    Sort();
    Renumber();
    SetSeen();
    if (violations_ > History::kViolationsMax) {
      history_.violations.push_back(absl::StrCat("and ", violations_ - History::kViolationsMax, " more"));
    }
    return std::move(history_);
  }

 private:
  void AddEvents(std::vector<Event> events, const std::vector<std::string>& nodes);
  void AddMark(size_t lane, Event mark);
  void SetOrders();
  void MatchMessages();
  void CheckCounters();
  void Sort();
  size_t NextLane(const std::vector<size_t>& next);
  void Renumber();
  void SetSeen();

  bool IsPlaced(size_t point) const { return rank_[point] != Arrow::kNowhere; }
  void Violation(std::string line) {
    if (violations_++ < History::kViolationsMax) history_.violations.push_back(Printable(line));
  }
  std::string Name(size_t point) const {
    const Event& event = points_[point].event;
    return absl::StrCat(NameOf(event.kind), " ", event.counter, " on ", event.node);
  }

  std::vector<Point> points_;
  std::vector<std::vector<size_t>> lanes_;
  std::vector<size_t> arrow_to_;  // For each point, the arrow that ends there.
  std::vector<size_t> rank_;      // For each point, its position in the global order.
  std::map<MessageId, std::vector<uint64_t>> delays_ms_;
  std::map<MessageId, size_t> drops_;
  size_t violations_ = 0;
  History history_;
};

void Builder::AddEvents(std::vector<Event> events, const std::vector<std::string>& nodes) {
  std::map<std::string, size_t> lane_of;
  for (const std::string& node : nodes) lane_of[node] = 0;
  for (const Event& event : events) lane_of[event.node] = 0;
  for (auto& [node, lane] : lane_of) {
    lane = history_.lanes.size();
    history_.lanes.push_back({node, {}});
  }
  lanes_.resize(lane_of.size());
  for (Event& event : events) {
    const size_t lane = lane_of[event.node];
    if (IsMark(event.kind)) {
      AddMark(lane, std::move(event));
      continue;
    }
    Point point;
    point.event = std::move(event);
    point.lane = lane;
    point.place = lanes_[lane].size();
    lanes_[lane].push_back(points_.size());
    points_.push_back(std::move(point));
  }
}

void Builder::AddMark(size_t lane, Event mark) {
  if (mark.kind == Event::Kind::kDelay) delays_ms_[mark.message].push_back(mark.delay_ms);
  if (mark.kind == Event::Kind::kDrop) ++drops_[mark.message];
  // An event of the process may be between an event and its mark.
  const auto last = std::find_if(lanes_[lane].rbegin(), lanes_[lane].rend(),
                                 [this](size_t point) { return !IsOfProcess(points_[point].event.kind); });
  if (last == lanes_[lane].rend() || points_[*last].event.counter != mark.counter) {
    Point point;
    point.event = MakeMissingEvent(mark);
    point.lane = lane;
    point.place = lanes_[lane].size();
    point.marks.push_back(std::move(mark));
    lanes_[lane].push_back(points_.size());
    points_.push_back(std::move(point));
    return;
  }
  points_[*last].marks.push_back(std::move(mark));
}

void Builder::SetOrders() {
  uint64_t highest = 0;
  for (const Point& point : points_) highest = std::max(highest, point.event.counter);
  for (const std::vector<size_t>& lane : lanes_) {
    const bool has_events = std::any_of(
        lane.begin(), lane.end(), [this](size_t point) { return !IsOfProcess(points_[point].event.kind); });
    uint64_t after = has_events ? highest : 0;
    for (auto it = lane.rbegin(); it != lane.rend(); ++it) {
      Point& point = points_[*it];
      if (!IsOfProcess(point.event.kind)) after = point.event.counter;
      if (point.event.kind == Event::Kind::kStart) point.order = after;
    }
    uint64_t before = 0;
    for (const size_t index : lane) {
      Point& point = points_[index];
      if (!IsOfProcess(point.event.kind) || point.event.kind == Event::Kind::kNote)
        point.order = point.event.counter;
      point.order = std::max(before, point.order);
      before = point.order;
    }
  }
}

void Builder::MatchMessages() {
  std::map<MessageId, size_t> sends;
  for (const std::vector<size_t>& lane : lanes_) {
    for (const size_t point : lane) {
      const Event& event = points_[point].event;
      if (event.kind != Event::Kind::kSend) continue;
      if (!sends.emplace(event.message, point).second) Violation(Name(point) + " appears twice");
      if (event.message.counter != event.counter) {
        Violation(
            absl::StrCat(Name(point), " has a message with a different counter, ", event.message.counter));
      }
    }
  }
  arrow_to_.assign(points_.size(), Arrow::kNowhere);
  std::map<MessageId, size_t> copies;
  const auto add = [this](const MessageId& message, Arrow::Status status, size_t from, size_t to,
                          size_t copy) {
    Arrow arrow{message, status, from, to};
    if (const auto delays = delays_ms_.find(message); delays != delays_ms_.end()) {
      arrow.is_delayed = true;
      arrow.delay_ms = delays->second[std::min(copy, delays->second.size() - 1)];
    }
    history_.arrows.push_back(arrow);
  };
  for (const std::vector<size_t>& lane : lanes_) {
    for (const size_t point : lane) {
      const Event& event = points_[point].event;
      if (event.kind != Event::Kind::kReceive) continue;
      const auto send = sends.find(event.message);
      // A refusal is no event, so it carries the counter of the node's previous event, which may be a send.
      const bool is_refusal =
          send != sends.end() && !event.error.empty() && points_[send->second].event.error != event.error;
      const size_t copy = is_refusal ? 0 : copies[event.message]++;
      const size_t from = send == sends.end() || is_refusal ? Arrow::kNowhere : send->second;
      Arrow::Status status = copy == 0 ? Arrow::Status::kArrived : Arrow::Status::kArrivedAsCopy;
      if (from == Arrow::kNowhere) status = Arrow::Status::kFromOutside;
      arrow_to_[point] = history_.arrows.size();
      add(event.message, status, from, point, copy);
    }
  }
  for (const auto& [message, from] : sends) {
    const auto drops = drops_.find(message);
    const bool is_lost = drops != drops_.end();
    const size_t arrived = copies.count(message) == 0 ? 0 : copies[message];
    if (!is_lost && arrived > 0) continue;
    add(message, is_lost ? Arrow::Status::kLost : Arrow::Status::kUnseen, from, Arrow::kNowhere, arrived);
  }
}

void Builder::CheckCounters() {
  for (const std::vector<size_t>& lane : lanes_) {
    size_t last = Arrow::kNowhere;
    for (const size_t point : lane) {
      if (IsOfProcess(points_[point].event.kind)) continue;
      if (last != Arrow::kNowhere && points_[point].event.counter <= points_[last].event.counter) {
        Violation(absl::StrCat(Name(point), " follows ", Name(last), ", but its counter is not higher"));
      }
      last = point;
    }
  }
  for (const Arrow& arrow : history_.arrows) {
    if (arrow.to == Arrow::kNowhere) continue;
    const uint64_t sent =
        arrow.from == Arrow::kNowhere ? arrow.message.counter : points_[arrow.from].event.counter;
    if (sent < points_[arrow.to].event.counter) continue;
    Violation(absl::StrCat(Name(arrow.to), " has no higher counter than its message, which ",
                           arrow.message.from, " sent at ", sent));
  }
}

// Returns the lane with the next point to place: the first by (order, lane) among those that do not wait for
// a message. If all lanes wait for each other, one arrow has to be ignored.
size_t Builder::NextLane(const std::vector<size_t>& next) {
  size_t first = Arrow::kNowhere;
  size_t first_ready = Arrow::kNowhere;
  const auto is_before = [&](size_t lane, size_t other) {
    return other == Arrow::kNowhere ||
           points_[lanes_[lane][next[lane]]].order < points_[lanes_[other][next[other]]].order;
  };
  for (size_t lane = 0; lane < lanes_.size(); ++lane) {
    if (next[lane] == lanes_[lane].size()) continue;
    if (is_before(lane, first)) first = lane;
    const size_t arrow = arrow_to_[lanes_[lane][next[lane]]];
    const size_t from = arrow == Arrow::kNowhere ? Arrow::kNowhere : history_.arrows[arrow].from;
    const bool is_ready = from == Arrow::kNowhere || IsPlaced(from);
    if (is_ready && is_before(lane, first_ready)) first_ready = lane;
  }
  if (first_ready != Arrow::kNowhere) return first_ready;
  const size_t point = lanes_[first][next[first]];
  history_.arrows[arrow_to_[point]].is_ignored = true;
  Violation(absl::StrCat(Name(point), " comes before the sending of its message"));
  return first;
}

void Builder::Sort() {
  rank_.assign(points_.size(), Arrow::kNowhere);
  std::vector<size_t> next(lanes_.size(), 0);
  for (size_t rank = 0; rank < points_.size(); ++rank) {
    const size_t lane = NextLane(next);
    rank_[lanes_[lane][next[lane]++]] = rank;
  }
}

void Builder::Renumber() {
  std::vector<Point> sorted(points_.size());
  for (size_t point = 0; point < points_.size(); ++point) sorted[rank_[point]] = std::move(points_[point]);
  for (size_t lane = 0; lane < lanes_.size(); ++lane) {
    for (const size_t point : lanes_[lane]) history_.lanes[lane].points.push_back(rank_[point]);
  }
  for (Arrow& arrow : history_.arrows) {
    if (arrow.from != Arrow::kNowhere) arrow.from = rank_[arrow.from];
    if (arrow.to != Arrow::kNowhere) arrow.to = rank_[arrow.to];
  }
  std::stable_sort(history_.arrows.begin(), history_.arrows.end(), [](const Arrow& a, const Arrow& b) {
    return std::make_pair(std::min(a.from, a.to), a.to) < std::make_pair(std::min(b.from, b.to), b.to);
  });
  history_.points = std::move(sorted);
}

void Builder::SetSeen() {
  std::vector<size_t> sender(history_.points.size(), Arrow::kNowhere);
  for (const Arrow& arrow : history_.arrows) {
    if (arrow.to != Arrow::kNowhere && !arrow.is_ignored) sender[arrow.to] = arrow.from;
  }
  for (size_t index = 0; index < history_.points.size(); ++index) {
    Point& point = history_.points[index];
    point.seen.assign(history_.lanes.size(), 0);
    if (point.place > 0)
      point.seen = history_.points[history_.lanes[point.lane].points[point.place - 1]].seen;
    if (sender[index] != Arrow::kNowhere) {
      const std::vector<uint32_t>& sent = history_.points[sender[index]].seen;
      for (size_t lane = 0; lane < sent.size(); ++lane)
        point.seen[lane] = std::max(point.seen[lane], sent[lane]);
    }
    point.seen[point.lane] = static_cast<uint32_t>(point.place + 1);
  }
}

constexpr size_t kKeysNamed = 3;

// "push x, y and 3 more", "heartbeat".
std::string ContentOf(const Event& event) {
  if (!event.error.empty()) {
    return Printable(
        absl::StrCat("the error ", event.error, event.detail.empty() ? "" : " (" + event.detail + ")"));
  }
  const std::string keys = KeysOf(event);
  const std::string what = Printable(event.what);
  if (absl::string_view reason = what; absl::ConsumePrefix(&reason, "refusal: "))
    return absl::StrCat("a refusal (", reason, ")");
  if (keys.empty() && !event.detail.empty() && IsOfMessage(event.kind) && !IsMark(event.kind))
    return absl::StrCat(what, " of ", Printable(event.detail));
  if (keys.empty() && event.entries > 0) return absl::StrCat(what, " of ", event.entries);
  return absl::StrCat(what, what.empty() || keys.empty() ? "" : " ", keys);
}

std::string WriteOf(const Event& event) {
  if (!event.detail.empty()) return Printable(event.detail);
  return ContentOf(event);
}

// The time of day in UTC, such as "14:03:59.250001". Written here, because this library has no clock and no
// time zones.
std::string TimeOf(int64_t unix_us) {
  constexpr int64_t kDayUs = 86'400'000'000;
  const int64_t us = ((unix_us % kDayUs) + kDayUs) % kDayUs;
  return absl::StrFormat("%02d:%02d:%02d.%06d", us / 3'600'000'000, us / 60'000'000 % 60, us / 1'000'000 % 60,
                         us % 1'000'000);
}

bool IsReceipt(const Event& event) {
  return event.kind == Event::Kind::kReceive || event.kind == Event::Kind::kRequest || event.client_counter;
}

// Shows both ends of a long id. Some ids begin with a time, and others end with the mark of a node.
std::string IdOf(const Event& event) {
  constexpr size_t kWholeBytesMax = 20, kEndBytes = 4;
  std::string id = event.request_id;
  if (id.size() > kWholeBytesMax) id.replace(kEndBytes, id.size() - 2 * kEndBytes, "…");
  return id.empty() ? "" : ", id " + Printable(id);
}

const char* RoleOf(const Event& event) {
  return event.is_primary == true ? "(primary) " : "";
}

// Whether the detail of a write can follow the word "writes": "x = 10" can, and "x deleted" cannot.
bool NamesWritten(const Event& event) {
  return absl::StrContains(event.detail, " = ") || (event.keys.empty() && !event.detail.empty());
}

// The longest delay holds a message until its link is healed.
std::string DelayOf(uint64_t delay_ms) {
  return delay_ms < 3'600'000 ? absl::StrCat("delayed by ", delay_ms, " ms") : "held";
}

std::string PhraseOf(const Event& event) {
  switch (event.kind) {
    case Event::Kind::kSend:
      if (event.client_counter) {
        return absl::StrCat("forwards a client's ", ContentOf(event), " to ", Printable(event.message.to),
                            IdOf(event));
      }
      return absl::StrCat("sends ", ContentOf(event), " to ", Printable(event.message.to));
    case Event::Kind::kReceive:
      return absl::StrCat(
          "receives ", ContentOf(event), " from ", Printable(event.message.from),
          event.refusal.empty() ? "" : absl::StrCat(", but refuses it (", Printable(event.refusal), ")"));
    case Event::Kind::kRequest:
      return absl::StrCat("receives ", ContentOf(event), " from a client", IdOf(event));
    case Event::Kind::kResponse:
      return absl::StrCat("sends ", ContentOf(event), " to a client");
    case Event::Kind::kProgress:
      return "saves its progress";
    case Event::Kind::kWrite:
      return absl::StrCat(event.what.empty() ? "write" : Printable(event.what), ": ", WriteOf(event));
    case Event::Kind::kDrop:
      return "lost in transit";
    case Event::Kind::kDelay:
      return DelayOf(event.delay_ms);
    case Event::Kind::kDuplicate:
      return "arrives twice";
    case Event::Kind::kConflict:
      if (!event.keys.empty() && absl::StartsWith(event.detail, event.keys[0] + ": "))
        return absl::StrCat("conflict on ", Printable(event.detail));
      return absl::StrCat("conflict on ", KeysOf(event), event.detail.empty() ? "" : ": ",
                          Printable(event.detail));
    case Event::Kind::kStart:
      return "starts";
    case Event::Kind::kStop:
      return "stops";
    case Event::Kind::kCrash:
      return "crashes";
    case Event::Kind::kGap:
      return "events may be missing here";
    case Event::Kind::kNote:
      return Printable(event.detail);
  }
  return "";
}

}  // namespace

std::optional<size_t> History::LaneOf(const std::string& node) const {
  const auto lane = std::lower_bound(lanes.begin(), lanes.end(), node,
                                     [](const Lane& a, const std::string& b) { return a.node < b; });
  if (lane == lanes.end() || lane->node != node) return std::nullopt;
  return static_cast<size_t>(lane - lanes.begin());
}

absl::StatusOr<History> Build(std::vector<Event> events, const std::vector<std::string>& nodes) {
  for (const Event& event : events) {
    if (absl::Status status = Check(event); !status.ok()) return status;
  }
  Builder builder(std::move(events), nodes);
  if (builder.IsTooLarge()) {
    return MakeError(absl::StatusCode::kResourceExhausted, reasons::kTraceTooLarge,
                     absl::StrCat("the trace is too large: events times nodes exceeds ", kSeenMax));
  }
  return builder.Finish();
}

void OrderByVectors(History* history) {
  const auto covers = [](const Event& later, const Event& earlier) {
    return std::all_of(earlier.vector.begin(), earlier.vector.end(), [&later](const auto& entry) {
      const auto known = later.vector.find(entry.first);
      return known != later.vector.end() && known->second >= entry.second;
    });
  };
  for (Point& point : history->points) {
    for (size_t lane = 0; lane < history->lanes.size(); ++lane) {
      uint32_t& seen = point.seen[lane];
      if (point.place > 0) {
        seen = std::max(seen, history->points[history->lanes[point.lane].points[point.place - 1]].seen[lane]);
      }
      const std::vector<size_t>& others = history->lanes[lane].points;
      for (size_t place = seen; place < others.size() && !point.event.vector.empty(); ++place) {
        const Event& other = history->points[others[place]].event;
        if (other.vector.empty()) continue;
        if (!covers(point.event, other)) break;
        seen = static_cast<uint32_t>(place + 1);
      }
    }
  }
}

absl::string_view NameOf(Event::Kind kind) {
  switch (kind) {
    case Event::Kind::kSend:
      return "send";
    case Event::Kind::kReceive:
      return "receive";
    case Event::Kind::kWrite:
      return "write";
    case Event::Kind::kRequest:
      return "request";
    case Event::Kind::kResponse:
      return "response";
    case Event::Kind::kProgress:
      return "progress";
    case Event::Kind::kDrop:
      return "drop";
    case Event::Kind::kDelay:
      return "delay";
    case Event::Kind::kDuplicate:
      return "duplicate";
    case Event::Kind::kConflict:
      return "conflict";
    case Event::Kind::kStart:
      return "start";
    case Event::Kind::kStop:
      return "stop";
    case Event::Kind::kCrash:
      return "crash";
    case Event::Kind::kGap:
      return "gap";
    case Event::Kind::kNote:
      return "note";
  }
  return "";
}

absl::string_view NameOf(Arrow::Status status) {
  switch (status) {
    case Arrow::Status::kArrived:
      return "arrived";
    case Arrow::Status::kArrivedAsCopy:
      return "copy";
    case Arrow::Status::kLost:
      return "lost";
    case Arrow::Status::kUnseen:
      return "unseen";
    case Arrow::Status::kFromOutside:
      return "from outside";
  }
  return "";
}

bool IsMark(Event::Kind kind) {
  return kind == Event::Kind::kDrop || kind == Event::Kind::kDelay || kind == Event::Kind::kDuplicate ||
         kind == Event::Kind::kConflict;
}

bool IsOfMessage(Event::Kind kind) {
  return kind == Event::Kind::kSend || kind == Event::Kind::kReceive || kind == Event::Kind::kDrop ||
         kind == Event::Kind::kDelay || kind == Event::Kind::kDuplicate;
}

bool IsOfProcess(Event::Kind kind) {
  return kind == Event::Kind::kStart || kind == Event::Kind::kStop || kind == Event::Kind::kCrash ||
         kind == Event::Kind::kGap || kind == Event::Kind::kNote;
}

bool IsRefusal(const Event& event) {
  return event.is_answer && absl::StartsWith(event.what, "refusal");
}

std::string KeysOf(const Event& event) {
  const size_t named = std::min(event.keys.size(), kKeysNamed);
  std::vector<std::string> keys;
  for (size_t i = 0; i < named; ++i) keys.push_back(Printable(event.keys[i]));
  const size_t all = std::max<size_t>(event.keys.size(), event.entries);
  const std::string text = absl::StrJoin(keys, ", ");
  return named == 0 || all == named ? text : absl::StrCat(text, " and ", all - named, " more");
}

std::string LabelOf(const Point& point) {
  const Event& event = point.event;
  const std::string node = Printable(event.node);
  switch (event.kind) {
    case Event::Kind::kWrite:
      return absl::StrCat(node, NamesWritten(event) ? " writes " : ": ", WriteOf(event));
    case Event::Kind::kConflict:
      return absl::StrCat(node, " finds a conflict");
    case Event::Kind::kGap:
    case Event::Kind::kNote:
      return absl::StrCat(node, ": ", PhraseOf(event));
    default:
      break;
  }
  std::string label = absl::StrCat(node, " ", PhraseOf(event));
  for (const Event& mark : point.marks) {
    if (mark.kind != Event::Kind::kConflict)
      absl::StrAppend(&label, ": ", mark.kind == Event::Kind::kDrop ? "lost" : PhraseOf(mark));
  }
  if (!IsReceipt(event) || event.is_primary.has_value() || RuleOf(event).empty()) return label;
  return absl::StrCat(label, ": ", absl::StrReplaceAll(RuleOf(event), {{" ", "\u00a0"}}));  // Does not break.
}

std::string TimeText(int64_t unix_us) {
  return TimeOf(unix_us).substr(0, sizeof("14:03:59.250") - 1);
}

std::string RuleOf(const Event& event) {
  const std::optional<uint64_t> previous = event.previous_counter;
  if (IsReceipt(event)) {
    const uint64_t sent = event.client_counter.value_or(event.message.counter);
    if (event.counter <= sent) return "";
    // Without previous_counter, the trace shows the receiver's own counter only if it was the higher one.
    const std::string own = event.counter - 1 > sent ? CounterText(event.counter - 1)
                            : previous               ? CounterText(*previous)
                                                     : "own";
    return absl::StrCat("max(", own, ", ", CounterText(sent), ") + 1");
  }
  if (!previous || IsMark(event.kind)) return "";
  if (event.kind == Event::Kind::kNote)
    return absl::StrCat("max(", CounterText(*previous), ", ", CounterText(event.counter), ")");
  const std::string next = absl::StrCat(CounterText(*previous), " + 1");
  return *previous + 1 == event.counter ? next : absl::StrCat("max(", next, ", wall clock)");
}

std::string LineTable::HeaderFor(uint64_t counter) {
  constexpr int kCounterWidthMin = 3;
  const int width = std::max(kCounterWidthMin, static_cast<int>(CounterText(counter).size()));
  if (width <= counter_width_) return "";
  counter_width_ = width;
  return Columns("TIME (UTC)", "NODE", "CLOCK", "RULE", "EVENT");
}

std::string LineTable::LineOf(const Event& event) {
  std::string words = PhraseOf(event);
  if (event.kind == Event::Kind::kWrite && NamesWritten(event)) words = "writes " + WriteOf(event);
  if (IsMark(event.kind) && IsOfMessage(event.kind))
    words = absl::StrCat(ContentOf(event), " to ", Printable(event.message.to), ": ", words);
  const bool has_counter = !IsOfProcess(event.kind) || event.previous_counter ||
                           (event.kind == Event::Kind::kGap && event.counter != 0);
  const std::string header = HeaderFor(event.counter);
  return header + Columns(event.unix_us == 0 ? "" : TimeText(event.unix_us), Printable(event.node),
                          has_counter ? CounterText(event.counter) : "", RuleOf(event),
                          RoleOf(event) + words);
}

std::string LineTable::Columns(absl::string_view time, absl::string_view node, absl::string_view counter,
                               absl::string_view rule, absl::string_view words) const {
  constexpr int kTitleWidth = sizeof("CLOCK") - 1;
  constexpr int kRuleWidth = sizeof("max(, ) + 1") - 1;
  return absl::StrFormat("%-12s  %-4s  %*s  %-*s  %s\n", time, node, std::max(kTitleWidth, counter_width_),
                         counter, kRuleWidth + 2 * counter_width_, rule, words);
}

std::vector<std::string> ConflictsOf(const Point& point) {
  std::vector<std::string> texts;
  size_t count = 0;
  for (const Event& mark : point.marks) {
    if (mark.kind == Event::Kind::kConflict && count++ < kKeysNamed) texts.push_back(PhraseOf(mark));
  }
  if (count > texts.size()) texts.push_back(absl::StrCat("and ", count - texts.size(), " more"));
  return texts;
}

std::string Describe(const Point& point) {
  const Event& event = point.event;
  std::string text = Printable(event.node);
  if (event.counter > 0) absl::StrAppend(&text, " ", event.counter);
  absl::StrAppend(&text, ": ", RoleOf(event), PhraseOf(event));
  for (const Event& mark : point.marks) {
    // A mark that replaces its missing event has already been described.
    if (mark.kind != event.kind) absl::StrAppend(&text, "; ", PhraseOf(mark));
  }
  return text;
}

std::string Describe(const History& history, const Arrow& arrow) {
  const size_t end = arrow.from != Arrow::kNowhere ? arrow.from : arrow.to;
  std::string text =
      absl::StrCat(ContentOf(history.points[end].event), " from ", Printable(arrow.message.from), " (",
                   arrow.message.counter, ") to ", Printable(arrow.message.to));
  if (arrow.to != Arrow::kNowhere) absl::StrAppend(&text, " (", history.points[arrow.to].event.counter, ")");
  absl::StrAppend(&text, ": ", NameOf(arrow.status));
  if (arrow.is_delayed) absl::StrAppend(&text, ", ", DelayOf(arrow.delay_ms));
  return text;
}

std::vector<std::pair<std::string, std::string>> FactsOf(const Point& point) {
  const Event& event = point.event;
  std::vector<std::pair<std::string, std::string>> facts;
  const auto add = [&facts](absl::string_view name, std::string text) {
    if (!text.empty()) facts.emplace_back(name, std::move(text));
  };
  add("event", Describe(point));
  add("detail", Printable(event.detail));
  add("kind", std::string(NameOf(event.kind)));
  add("node", Printable(event.node));
  if (event.counter > 0) add("counter", absl::StrCat(event.counter));
  if (event.unix_us != 0) add("time", TimeOf(event.unix_us) + " UTC");
  if (!event.message.from.empty()) {
    add("message", absl::StrCat(Printable(event.message.from), " to ", Printable(event.message.to),
                                ", sent at ", event.message.counter, event.is_answer ? ", an answer" : ""));
  }
  add("what", Printable(event.what));
  add("request id", Printable(event.request_id));
  add("keys", Printable(absl::StrJoin(event.keys, ", ")));
  if (event.entries > 0) add("versions", absl::StrCat(event.entries));
  for (const Event& mark : point.marks) add(NameOf(mark.kind), PhraseOf(mark));
  add("vector clock", Printable(absl::StrJoin(event.vector, ", ", absl::PairFormatter(": "))));
  return facts;
}

}  // namespace lamppost::diagram
