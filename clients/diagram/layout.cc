#include "clients/diagram/layout.h"

#include <algorithm>
#include <map>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/strip.h"
#include "clients/diagram/event.h"
#include "clients/diagram/history.h"

namespace lamppost::diagram {
namespace {

constexpr int64_t kRepetitionUsMax = 5'000'000;  // After a longer pause, an equal message is a new one.

bool Matches(const std::string& key, const KeyFilter& filter) {
  switch (filter.match) {
    case KeyFilter::Match::kAll:
      return true;
    case KeyFilter::Match::kExact:
      return key == filter.key;
    case KeyFilter::Match::kPrefix:
      return absl::StartsWith(key, filter.key);
  }
  return true;
}

using Choice = std::vector<bool>;  // For each point.

void AddOtherEnds(const History& history, Choice& chosen) {
  for (const Arrow& arrow : history.arrows) {
    if (arrow.from == Arrow::kNowhere || arrow.to == Arrow::kNowhere) continue;
    if (chosen[arrow.from] || chosen[arrow.to]) {
      chosen[arrow.from] = true;
      chosen[arrow.to] = true;
    }
  }
}

// Includes both ends of every message. A duplicate may select a sender after it was skipped.
void Complete(const History& history, Choice& chosen) {
  AddOtherEnds(history, chosen);
  AddOtherEnds(history, chosen);
}

// A node repeats a catch-up or a refusal until it has an effect. Hides the repetitions, except for the first
// one that arrives and those that reveal a conflict.
void HideRepetitions(const History& history, Choice& chosen) {
  struct Latest {
    const Event* send = nullptr;
    bool has_arrived = false;
  };
  std::map<std::tuple<std::string, std::string, bool>, Latest> links;
  for (const Arrow& arrow : history.arrows) {
    if (arrow.from == Arrow::kNowhere || !chosen[arrow.from] || arrow.status == Arrow::Status::kArrivedAsCopy)
      continue;
    const Event& send = history.points[arrow.from].event;
    Latest& latest = links[{arrow.message.from, arrow.message.to, send.is_answer}];
    const auto content = [](const Event& event) {
      return std::tie(event.what, event.keys, event.entries, event.detail);
    };
    const bool is_repeated = (send.what == "catch-up" || IsRefusal(send)) && latest.send != nullptr &&
                             content(*latest.send) == content(send) &&
                             send.unix_us - latest.send->unix_us < kRepetitionUsMax;
    const bool arrives = arrow.to != Arrow::kNowhere;
    if (is_repeated && (!arrives || (latest.has_arrived && history.points[arrow.to].marks.empty()))) {
      chosen[arrow.from] = false;
      if (arrives) chosen[arrow.to] = false;
    }
    latest = {&send, arrives || (is_repeated && latest.has_arrived)};
  }
}

// A note shows no counter, so it may stand anywhere between the events of its lane. Moves each note below the
// earlier events of other lanes: a stale read then follows the write that it has missed.
void LowerNotes(const History& history, std::vector<size_t>& rows) {
  for (size_t row = rows.size(); row-- > 0;) {
    const Point& note = history.points[rows[row]];
    if (note.event.kind != Event::Kind::kNote) continue;
    size_t last = row;
    for (size_t next = row + 1; next < rows.size() && history.points[rows[next]].lane != note.lane; ++next) {
      const int64_t unix_us = history.points[rows[next]].event.unix_us;
      if (unix_us != 0 && unix_us < note.event.unix_us) last = next;
    }
    std::rotate(rows.begin() + row, rows.begin() + row + 1, rows.begin() + last + 1);
  }
}

// Returns a time for each point, at which it is no earlier than its causes. This also gives a time to events
// without one.
std::vector<int64_t> CausalTimesUs(const History& history) {
  std::vector<int64_t> times_us;
  int64_t latest_us = 0;
  for (const Point& point : history.points) {
    int64_t time_us = point.event.unix_us;
    for (size_t lane = 0; lane < history.lanes.size(); ++lane) {
      const size_t known = lane == point.lane ? point.place : point.seen[lane];
      const size_t cause = known == 0 ? Arrow::kNowhere : history.lanes[lane].points[known - 1];
      if (cause < times_us.size()) time_us = std::max(time_us, times_us[cause]);
    }
    latest_us = std::max(latest_us, time_us);
    if (point.event.what == kConfirmation) {
      // The replica's answer is no event, so only the counters show that a confirmation follows the receipt.
      // That receipt can have the same counter.
      for (size_t i = times_us.size(); i < history.points.size() && history.points[i].order <= point.order;
           ++i) {
        const Event& other = history.points[i].event;
        if (other.kind == Event::Kind::kReceive) latest_us = std::max(latest_us, other.unix_us);
      }
      time_us = latest_us + 1;
    }
    times_us.push_back(time_us);
  }
  return times_us;
}

void SortBy(const std::vector<int64_t>& times_us, std::vector<size_t>& points) {
  std::sort(points.begin(), points.end(),
            [&](size_t a, size_t b) { return std::pair(times_us[a], a) < std::pair(times_us[b], b); });
}

void KeepWindow(const History& history, const Window& window, View& view) {
  const std::vector<int64_t> times_us = CausalTimesUs(history);
  std::vector<size_t>& points = view.points;
  SortBy(times_us, points);
  const auto count = static_cast<int64_t>(points.size());
  const int64_t past = std::count_if(points.begin(), points.end(),
                                     [&](size_t point) { return times_us[point] <= window.until_us; });
  const size_t end = past + std::clamp(window.steps, -past, count - past);
  view.later_left_out = points.size() - end;
  view.earlier_left_out = end - std::min(end, window.events);
  for (size_t i = 0; i < view.earlier_left_out; ++i) {
    const Point& point = history.points[points[i]];
    const Event::Kind kind = point.event.kind;
    if (kind != Event::Kind::kNote && kind != Event::Kind::kGap)
      view.begins_down[point.lane] = kind == Event::Kind::kStop || kind == Event::Kind::kCrash;
  }
  points = {points.begin() + view.earlier_left_out, points.begin() + end};
  std::sort(points.begin(), points.end());
}

}  // namespace

KeyFilter ParseKeyFilter(absl::string_view text) {
  if (text.empty()) return {};
  const bool is_prefix = absl::ConsumeSuffix(&text, "*");
  return {is_prefix ? KeyFilter::Match::kPrefix : KeyFilter::Match::kExact, std::string(text)};
}

bool IsAbout(const Event& event, const KeyFilter& filter) {
  return filter.match == KeyFilter::Match::kAll ||
         std::any_of(event.keys.begin(), event.keys.end(),
                     [&](const std::string& key) { return Matches(key, filter); });
}

bool IsAbout(const Point& point, const KeyFilter& filter) {
  return IsAbout(point.event, filter) ||
         std::any_of(point.marks.begin(), point.marks.end(),
                     [&](const Event& mark) { return IsAbout(mark, filter); });
}

bool IsAboutNode(const Event& event) {
  return IsOfProcess(event.kind) && event.keys.empty();
}

bool IsBold(const Event& event) {
  return event.kind == Event::Kind::kWrite || (event.kind == Event::Kind::kNote && event.what == kNewRole);
}

bool IsQuiet(const Point& point) {
  return point.event.is_quiet && std::none_of(point.marks.begin(), point.marks.end(), [](const Event& mark) {
           return mark.kind == Event::Kind::kConflict;
         });
}

bool IsOfPair(const History& history) {
  return std::any_of(history.points.begin(), history.points.end(),
                     [](const Point& point) { return point.event.is_primary.has_value(); });
}

bool ShowsTimes(const History& history) {
  return IsOfPair(history) && std::any_of(history.points.begin(), history.points.end(),
                                          [](const Point& point) { return point.event.unix_us != 0; });
}

void SortByTime(const History& history, std::vector<size_t>* points) {
  SortBy(CausalTimesUs(history), *points);
}

View Choose(const History& history, const DrawOptions& options) {
  View view;
  Choice about(history.points.size(), false);
  Choice chosen(history.points.size(), false);
  for (size_t i = 0; i < history.points.size(); ++i) {
    const Point& point = history.points[i];
    about[i] = IsAboutNode(point.event) || IsAbout(point, options.keys);
    chosen[i] = about[i] && (options.quiet == Quiet::kShown || !IsQuiet(point));
  }
  if (options.quiet == Quiet::kHidden) HideRepetitions(history, chosen);
  Complete(history, about);
  Complete(history, chosen);

  for (size_t i = 0; i < history.points.size(); ++i) {
    if (about[i] && !chosen[i]) ++view.quiet_hidden;
    if (chosen[i]) view.points.push_back(i);
  }
  for (const Lane& lane : history.lanes) {
    view.begins_down.push_back(!lane.points.empty() &&
                               history.points[lane.points[0]].event.kind == Event::Kind::kStart);
  }
  if (options.window) KeepWindow(history, *options.window, view);
  if (view.points.size() > options.events_max) {
    view.later_left_out += view.points.size() - options.events_max;
    view.points.resize(options.events_max);
  }
  const auto is_drawn = [&view](size_t point) {
    return std::binary_search(view.points.begin(), view.points.end(), point);
  };
  for (size_t i = 0; i < history.arrows.size(); ++i) {
    if (is_drawn(history.arrows[i].from) || is_drawn(history.arrows[i].to)) view.arrows.push_back(i);
  }
  if (IsOfPair(history)) {
    SortByTime(history, &view.points);
  } else {
    LowerNotes(history, view.points);
  }
  return view;
}

namespace {

constexpr double kLanesShare = 0.45;  // At least; of the width beyond kLabelsWidthMin.
constexpr double kGapMin = 19;
constexpr double kGapMax = 220;
constexpr double kBorderMax = 34;  // Between the outer lanes and the texts.
constexpr double kLabelsWidthMin = 165;
constexpr double kLabelsWidth = 340;  // Enough for most labels. The lanes get the rest of a wide drawing.
constexpr double kNameEmMax = 9;
constexpr double kBold = 1.1;  // How much wider bold text is.

void PlaceColumns(const History& history, const View& view, double width, Layout& layout) {
  uint64_t highest = 100;
  for (const size_t point : view.points) highest = std::max(highest, history.points[point].event.counter);
  const double column_em = ShowsTimes(history) ? WidthEm(TimeText(0)) : WidthEm(CounterText(highest)) * kBold;
  layout.counters_right = Metrics::kMargin + column_em * Metrics::kFont;
  const double lanes = std::max<double>(1, history.lanes.size());
  const double share = (width - kLabelsWidthMin) * kLanesShare / lanes;
  const double rest = width - layout.counters_right - 2 * kBorderMax - kLabelsWidth - Metrics::kMargin;
  layout.lane_gap = std::clamp(std::max(share, rest / std::max(1.0, lanes - 1)), kGapMin, kGapMax);
  const double border = std::min(layout.lane_gap / 2 + 6, kBorderMax);
  double widest_name = 0;
  for (const Lane& lane : history.lanes) {
    const double x = layout.counters_right + border + layout.lanes.size() * layout.lane_gap;
    layout.lanes.push_back({x, Fit(Printable(lane.node), kNameEmMax)});
    widest_name = std::max(widest_name, WidthEm(layout.lanes.back().name) * Metrics::kFont * kBold);
  }
  layout.has_rotated_names = widest_name > layout.lane_gap - 4;
  layout.head_height = layout.has_rotated_names ? widest_name + 8 : Metrics::kRow;
  layout.labels_left = layout.counters_right + 2 * border + (lanes - 1) * layout.lane_gap;
  layout.width = std::max(width, layout.labels_left + kLabelsWidthMin + Metrics::kMargin);
}

}  // namespace

Layout Arrange(const History& history, const View& view, double width, double head_top) {
  Layout layout;
  PlaceColumns(history, view, width, layout);
  const double label_em = (layout.width - Metrics::kMargin - layout.labels_left) / Metrics::kFont;
  layout.lanes_top = head_top + layout.head_height;
  layout.event_of.assign(history.points.size(), Arrow::kNowhere);
  double top = layout.lanes_top + Metrics::kGlyph;
  for (const size_t index : view.points) {
    const Point& point = history.points[index];
    PlacedEvent event;
    event.point = index;
    event.spot = {layout.lanes[point.lane].x, top + Metrics::kRow / 2};
    event.label = Wrap(LabelOf(point), IsBold(point.event) ? label_em / kBold : label_em);
    for (const std::string& conflict : ConflictsOf(point)) {
      for (std::string& line : Wrap(conflict, label_em)) event.conflicts.push_back(std::move(line));
    }
    event.height = Metrics::kRow + (event.label.size() + event.conflicts.size() - 1) * Metrics::kLine;
    top += event.height;
    layout.event_of[index] = layout.events.size();
    layout.events.push_back(std::move(event));
  }
  layout.lanes_bottom = top + Metrics::kGlyph;
  return layout;
}

}  // namespace lamppost::diagram
