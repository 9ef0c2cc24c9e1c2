// Computes the positions in a drawing. Each event has a row of its own: its counter or time on the left, its
// symbol in its node's lane, and its label on the right. So no label can cover anything.
//
// Lengths are SVG user units (pixels without zoom); x grows to the right
// and y downwards. Pure.
#ifndef LAMPPOST_CLIENTS_DIAGRAM_LAYOUT_H_
#define LAMPPOST_CLIENTS_DIAGRAM_LAYOUT_H_

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "clients/diagram/history.h"

namespace lamppost::diagram {

// Whether to draw quiet events (Event::is_quiet) and repeated catch-ups.
enum class Quiet { kHidden, kShown };

struct KeyFilter {
  enum class Match { kAll, kExact, kPrefix };

  Match match = Match::kAll;
  std::string key;
};

// Parses "x" or "user/*". An empty text selects all keys.
KeyFilter ParseKeyFilter(absl::string_view text);

// Selects the latest events by their times, for a page that follows a cluster.
struct Window {
  size_t events = 40;
  int64_t until_us = INT64_MAX;  // The window ends with the last event until this time.
  int64_t steps = 0;             // Moves the end of the window by so many events; negative: back.
};

struct DrawOptions {
  std::string title;     // May be empty.
  std::string subtitle;  // May be empty.
  Quiet quiet = Quiet::kHidden;
  // Draws only messages, writes and conflicts with matching keys. Starts, stops, crashes, gaps, and notes
  // without keys are always drawn.
  KeyFilter keys;
  size_t events_max = 2'000;  // Draws only the first ones, and states how many are omitted.
  std::optional<Window> window;
  double width = 820;  // Exceeded only if there are too many lanes for it.
};

// The visible part of a history. Except for notes, it has the order of the history; for a pair, that of
// SortByTime.
struct View {
  std::vector<size_t> points;     // Indices into History::points, one for each row.
  std::vector<size_t> arrows;     // Indices into History::arrows: those with a visible end.
  std::vector<bool> begins_down;  // For each lane: its node is not running above the first row.
  size_t quiet_hidden = 0;        // Events that are only hidden by Quiet::kHidden.
  size_t earlier_left_out = 0;    // Events before the window.
  size_t later_left_out = 0;      // Events after the window, or beyond events_max.
};

bool IsOfPair(const History& history);

// Whether the left column shows wall-clock times instead of counters. It does for a pair, because the
// counters stand still during the timeouts of a failover.
bool ShowsTimes(const History& history);

// Sorts indices into History::points by the wall clocks, but never puts an event before one of its causes.
//
// Timeouts drive a failover, but advance no counter. So by the counters, a primary could seem to step down
// before its replica has taken over, although it did so seconds later.
void SortByTime(const History& history, std::vector<size_t>* points);

// Selects the visible events. The filters keep or hide both ends of a message together. A moving window
// reaches the sending of a message before its receipt, even if the wall clocks of the nodes disagree.
View Choose(const History& history, const DrawOptions& options);

// Returns whether the event or one of its marks has a key that matches the filter.
bool IsAbout(const Point& point, const KeyFilter& filter);
bool IsAbout(const Event& event, const KeyFilter& filter);

// Whether the event concerns its node as a whole, so that every filter of keys keeps it.
bool IsAboutNode(const Event& event);

// Whether the label of the event stands out: a write, or a change of the primary.
bool IsBold(const Event& event);

// Returns whether the event is quiet and has not revealed a conflict.
bool IsQuiet(const Point& point);

struct Spot {
  double x = 0;
  double y = 0;
};

// Sizes for layout and drawing.
struct Metrics {
  static constexpr double kMargin = 12;  // Around the drawing.
  static constexpr double kGlyph = 6;    // Radius of an event.
  static constexpr double kFont = 13;    // Of counters, labels and the names of lanes.
  static constexpr double kRow = 24;     // Height of a row with one line of text.
  static constexpr double kLine = 16;    // Each further line adds this height.
};

struct PlacedEvent {
  size_t point = 0;  // Index into History::points.
  Spot spot;
  double height = 0;
  std::vector<std::string> label;      // Lines of visible characters, not escaped.
  std::vector<std::string> conflicts;  // Further lines.
};

struct PlacedLane {
  double x = 0;
  std::string name;  // Truncated.
};

struct Layout {
  double width = 0;
  double counters_right = 0;
  double labels_left = 0;
  double head_height = 0;
  bool has_rotated_names = false;  // The names are wider than the lanes, so they are written upwards.
  double lanes_top = 0;
  double lanes_bottom = 0;
  double lane_gap = 0;  // Distance between lanes.
  std::vector<PlacedLane> lanes;
  std::vector<PlacedEvent> events;  // As in the view.
  std::vector<size_t> event_of;     // For each point of the history, its index in events, or Arrow::kNowhere.
};

// head_top: where the headers of the lanes begin.
Layout Arrange(const History& history, const View& view, double width, double head_top);

}  // namespace lamppost::diagram

#endif  // LAMPPOST_CLIENTS_DIAGRAM_LAYOUT_H_
