// Combines the events of all nodes: a lane for each node, an arrow for each message, and the happened-before
// relation. Pure. A History does not change once it is built, and can be read by several threads.
#ifndef LAMPPOST_CLIENTS_DIAGRAM_HISTORY_H_
#define LAMPPOST_CLIENTS_DIAGRAM_HISTORY_H_

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "clients/diagram/event.h"

namespace lamppost::diagram {

// An event in a lane with its marks.
struct Point {
  Event event;
  std::vector<Event> marks;
  size_t lane = 0;   // Index into History::lanes.
  size_t place = 0;  // Position in its lane, from 0.
  // The counter that determines the global order. A start has the counter of the node's next event, because
  // the node was not running until then. A stop, crash or gap has the counter of the previous event.
  uint64_t order = 0;
  // For each lane, the number of its points that happened before this one, including this one.
  std::vector<uint32_t> seen;
};

// One delivery of a message. A message that arrived twice has two arrows.
struct Arrow {
  static constexpr size_t kNowhere = SIZE_MAX;

  enum class Status {
    kArrived,
    kArrivedAsCopy,  // A further delivery of a duplicated message.
    kLost,
    kUnseen,       // Sent, but neither lost nor received in this trace.
    kFromOutside,  // Received, but its sending is not in the trace.
  };

  MessageId message;
  Status status = Status::kUnseen;
  size_t from = kNowhere;  // Indices into History::points.
  size_t to = kNowhere;
  bool is_delayed = false;
  uint64_t delay_ms = 0;
  // The arrow contradicts the rest of the trace, so it does not affect the order. Listed in the violations.
  bool is_ignored = false;
};

struct Lane {
  std::string node;
  std::vector<size_t> points;  // Indices into History::points, in the order of the lane.
};

struct History {
  std::vector<Lane> lanes;    // By node id.
  std::vector<Point> points;  // In an order that is consistent with all lanes and arrows: by (order, lane).
  std::vector<Arrow> arrows;  // In the order of their starts.
  // Violations of the rules for Lamport counters, one line each: an arrow that does not lead to a greater
  // counter, or a lane in which counters do not grow. At most kViolationsMax, followed by the number of
  // further ones.
  std::vector<std::string> violations;

  static constexpr size_t kViolationsMax = 100;

  std::optional<size_t> LaneOf(const std::string& node) const;
};

// Events of one node must be in order; those of different nodes may be interleaved in any way. A mark belongs
// to the last event of its node if the counters are equal. Otherwise that event is missing, and the mark
// replaces it. `nodes` get a lane even if they have no events.
//
// INVALID_ARGUMENT (TRACE_INVALID): an event without a node, or with a message of other nodes.
// RESOURCE_EXHAUSTED (TRACE_TOO_LARGE): the happened-before relation needs more than kSeenMax numbers. Wrong
// counters are not errors; see History::violations.
absl::StatusOr<History> Build(std::vector<Event> events, const std::vector<std::string>& nodes = {});

inline constexpr size_t kSeenMax = 50'000'000;  // Events times lanes; 200 MB.

// Adds what the recorded vector clocks say to the happened-before relation. For traces that lack messages,
// such as heartbeats.
void OrderByVectors(History* history);

// The functions below describe events and messages in words. Each result is one line of printable characters,
// not yet escaped. Pure.

// "send", "receive", …: the name of the enumerator.
absl::string_view NameOf(Event::Kind kind);
// "arrived", "copy", "lost", "unseen", "from outside".
absl::string_view NameOf(Arrow::Status status);

bool IsMark(Event::Kind kind);
// True for the events and marks of a message between nodes.
bool IsOfMessage(Event::Kind kind);
// True for start, stop, crash, gap and note, which do not advance the counter.
bool IsOfProcess(Event::Kind kind);
// True for an answer that refuses a message.
bool IsRefusal(const Event& event);

// "x, y and 3 more", or an empty string without keys.
std::string KeysOf(const Event& event);

// The label of an event in a drawing: "A writes x = 10", "A sends push x to B: lost". The label of a receipt
// shows how its counter results from the receiver's own counter and that of the message, except at a pair.
std::string LabelOf(const Point& point);
// Describes the first conflicts that the event has revealed, and counts the others.
std::vector<std::string> ConflictsOf(const Point& point);

// Returns the time of day in UTC with milliseconds, such as "14:03:59.250".
std::string TimeText(int64_t unix_us);

// How the event's counter follows from earlier ones: "4 + 1", "max(2, 4) + 1", or "max(2, 4)" if the clock
// has risen without an event. Empty for a mark, and if the trace does not tell.
std::string RuleOf(const Event& event);

// Formats events for a terminal. The columns are the time in UTC, the node, the counter, its rule, and the
// event in words, after "(primary)" at the primary of a pair. They grow with the counters. All lines end with
// a newline.
class LineTable {
 public:
  // Returns the header if there has been none yet, or if this counter needs wider columns. Otherwise "".
  std::string HeaderFor(uint64_t counter);
  // Returns the event's line, after a header if one is due.
  std::string LineOf(const Event& event);

 private:
  std::string Columns(absl::string_view time, absl::string_view node, absl::string_view counter,
                      absl::string_view rule, absl::string_view words) const;

  int counter_width_ = 0;
};

// "A 5: sends push x to B; delayed by 2000 ms".
std::string Describe(const Point& point);
// "push x from A (5) to B: lost".
std::string Describe(const History& history, const Arrow& arrow);

// Returns all details of an event, as pairs of name and text.
std::vector<std::pair<std::string, std::string>> FactsOf(const Point& point);

}  // namespace lamppost::diagram

#endif  // LAMPPOST_CLIENTS_DIAGRAM_HISTORY_H_
