#include "clients/diagram/svg.h"

#include <algorithm>
#include <set>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "clients/diagram/event.h"
#include "clients/diagram/history.h"
#include "clients/diagram/layout.h"
#include "clients/diagram/svg_parts.h"
#include "clients/diagram/viewer_assets.h"
#include "nlohmann/json.hpp"

namespace lamppost::diagram {
namespace {

constexpr double kTall = 240;  // Taller drawings repeat the nodes' names at the bottom.
constexpr double kTitleFont = 18;
constexpr double kNoteFont = 11.5;
constexpr double kNoteLine = 17;
constexpr size_t kTints = 7;  // As in drawing.css.

// Gives the elements the colour of the lane's node.
std::string Tinted(size_t lane, absl::string_view elements) {
  return absl::StrCat("<g class=\"tint-", lane % kTints, "\">", elements, "</g>");
}

class Drawing {
 public:
  Drawing(const History& history, const DrawOptions& options)
      : history_(history), options_(options), view_(Choose(history, options)) {}

  // style: the style element, or nothing if the page has the style sheet.
  std::string Render(absl::string_view style);
  const View& view() const { return view_; }

 private:
  std::string Head() const;
  std::string Lanes();
  std::string Bands(size_t lane);
  const char* Axis() const;
  std::string LaneHeads(double top) const;
  std::string Stripes() const;
  std::string EventAt(const PlacedEvent& event);
  std::string TextOf(const PlacedEvent& event) const;
  std::vector<std::string> Notes() const;
  std::string Foot(double top, double* height) const;
  std::string Summary() const;

  double HeadTop() const {
    double top = Metrics::kMargin;
    if (!options_.title.empty()) top += 26;
    if (!options_.subtitle.empty()) top += 18;
    return top + (top > Metrics::kMargin ? 6 : 0) + kNoteLine;
  }

  const History& history_;
  const DrawOptions& options_;
  const View view_;
  const bool shows_times_ = ShowsTimes(history_);
  Layout layout_;
  std::set<Sign> used_;
};

std::string Drawing::Summary() const {
  const std::string title = options_.title.empty() ? "Space-time diagram" : options_.title;
  return absl::StrCat(title, ": ", history_.lanes.size(), " nodes, ", view_.points.size(), " events, ",
                      view_.arrows.size(), " messages");
}

std::string Drawing::Head() const {
  std::string text;
  double y = Metrics::kMargin + 14;
  const double room = layout_.width - 2 * Metrics::kMargin;
  if (!options_.title.empty()) {
    text += TextAt({Metrics::kMargin, y}, Anchor::kStart, "title",
                   Fit(Printable(options_.title), room / kTitleFont));
    text += '\n';
    y += 22;
  }
  if (!options_.subtitle.empty()) {
    text += TextAt({Metrics::kMargin, y}, Anchor::kStart, "note",
                   Fit(Printable(options_.subtitle), room / kNoteFont));
    text += '\n';
  }
  return text + TextAt({Metrics::kMargin, HeadTop() - 5}, Anchor::kStart, "note", Axis()) + "\n";
}

const char* Drawing::Axis() const {
  return shows_times_ ? "↓ Wall-clock time (UTC)" : "↓ Lamport counter, not time";
}

// Marks the rows in which the node is the primary. Events above the first row tell how it begins.
std::string Drawing::Bands(size_t lane) {
  const size_t last = view_.points.empty() ? 0 : *std::max_element(view_.points.begin(), view_.points.end());
  std::string bands;
  bool is_primary = false;
  double top = layout_.lanes_top;
  double y = top;
  const auto become = [&](bool is_now) {
    if (std::exchange(is_primary, is_now) == is_now) return;
    if (!is_now && y > top) bands += PrimaryBand(layout_.lanes[lane].x, top, y);
    top = y;
  };
  for (const size_t index : history_.lanes[lane].points) {
    if (index > last) break;
    const Event& event = history_.points[index].event;
    if (layout_.event_of[index] != Arrow::kNowhere) y = layout_.events[layout_.event_of[index]].spot.y;
    const bool ends = event.kind == Event::Kind::kStop || event.kind == Event::Kind::kCrash;
    become(event.is_primary.value_or(is_primary && !ends));
  }
  y = layout_.lanes_bottom;
  become(false);
  if (bands.empty()) return "";
  used_.insert(Sign::kPrimary);
  return Tinted(lane, bands);
}

// Draws a line for each lane. It is dotted from a stop or crash to the next start, and before a start that is
// the first event of the lane.
std::string Drawing::Lanes() {
  std::vector<std::vector<std::pair<double, Event::Kind>>> turns(history_.lanes.size());
  for (const PlacedEvent& event : layout_.events) {
    const Point& point = history_.points[event.point];
    if (IsOfProcess(point.event.kind)) turns[point.lane].emplace_back(event.spot.y, point.event.kind);
  }
  std::string lines;
  for (size_t lane = 0; lane < history_.lanes.size(); ++lane) {
    lines += Bands(lane);
    double from = layout_.lanes_top;
    bool is_away = view_.begins_down[lane];
    const auto until = [&](double y) {
      if (y <= from) return;
      if (is_away) used_.insert(Sign::kAway);
      const double x = layout_.lanes[lane].x;
      lines += Tinted(lane, LineAt({x, from}, {x, y}, is_away ? "lane away" : "lane"));
      from = y;
    };
    for (const auto& [y, kind] : turns[lane]) {
      until(y);
      if (kind == Event::Kind::kStart) is_away = false;
      if (kind == Event::Kind::kStop || kind == Event::Kind::kCrash) is_away = true;
    }
    until(layout_.lanes_bottom);
    lines += '\n';
  }
  return lines;
}

std::string Drawing::LaneHeads(double top) const {
  std::string heads;
  for (size_t index = 0; index < layout_.lanes.size(); ++index) {
    const PlacedLane& lane = layout_.lanes[index];
    const Spot middle{lane.x, top + layout_.head_height / 2};
    std::string name = TextAt({middle.x, middle.y + 4.5}, Anchor::kMiddle, "lane-name", lane.name);
    if (layout_.has_rotated_names) {
      name = absl::StrCat("<g transform=\"rotate(-90 ", Number(middle.x), " ", Number(middle.y), ")\">", name,
                          "</g>");
    }
    absl::StrAppend(&heads, Tinted(index, name), "\n");
  }
  return heads;
}

// Shades every second row, which leads the eye from a symbol to its counter and its label.
std::string Drawing::Stripes() const {
  std::string stripes;
  for (size_t row = 0; row < layout_.events.size(); row += 2) {
    const PlacedEvent& event = layout_.events[row];
    absl::StrAppend(&stripes, "<rect class=\"stripe\" y=\"", Number(event.spot.y - Metrics::kRow / 2),
                    "\" width=\"100%\" height=\"", Number(event.height), "\"/>");
  }
  return stripes + "\n";
}

std::string Drawing::TextOf(const PlacedEvent& placed) const {
  const Event& event = history_.points[placed.point].event;
  double y = placed.spot.y + 4.5;
  std::string text;
  if (shows_times_ && event.unix_us != 0)
    text = TextAt({layout_.counters_right, y}, Anchor::kEnd, "label time", TimeText(event.unix_us));
  if (!shows_times_ && !IsOfProcess(event.kind))
    text = TextAt({layout_.counters_right, y}, Anchor::kEnd, "counter", CounterText(event.counter));
  const auto add = [&](const std::vector<std::string>& lines, absl::string_view style) {
    for (const std::string& line : lines) {
      text += TextAt({layout_.labels_left, y}, Anchor::kStart, style, line);
      y += Metrics::kLine;
    }
  };
  add(placed.label, IsBold(event) ? "label write" : IsOfProcess(event.kind) ? "label remark" : "label");
  add(placed.conflicts, "label conflict");
  return text;
}

std::string Drawing::EventAt(const PlacedEvent& event) {
  const Point& point = history_.points[event.point];
  const Sign sign = event.conflicts.empty() ? SignOf(point.event.kind) : Sign::kConflict;
  used_.insert(sign);
  return absl::StrCat("<g class=\"event\" data-event=\"", event.point, "\"><title>", Tooltip(Describe(point)),
                      "</title><circle class=\"hit\" cx=\"", Number(event.spot.x), "\" cy=\"",
                      Number(event.spot.y), "\" r=\"12\"/>", TextOf(event),
                      Tinted(point.lane, Glyph(sign, event.spot)), "</g>\n");
}

std::vector<std::string> Drawing::Notes() const {
  std::vector<std::string> notes;
  if (shows_times_) {
    notes.push_back("Rows are in causal order, and otherwise ordered by the wall clocks of the nodes.");
  } else if (!view_.points.empty()) {
    notes.push_back("Rows are ordered by Lamport counter, not by time. Hidden events account for the gaps.");
  }
  const std::string key = Printable(options_.keys.key);
  if (options_.keys.match == KeyFilter::Match::kExact)
    notes.push_back(absl::StrCat("Only events about the key ", key, "."));
  if (options_.keys.match == KeyFilter::Match::kPrefix) {
    notes.push_back(absl::StrCat("Only events about keys that begin with ", key, "."));
  }
  if (view_.later_left_out > 0) {
    notes.push_back(absl::StrCat(view_.later_left_out, " later events are omitted."));
  }
  if (view_.points.empty()) notes.push_back("There is nothing to draw.");
  return notes;
}

std::string Drawing::Foot(double top, double* height) const {
  const double room = layout_.width - 2 * Metrics::kMargin;
  std::string text = LineAt({Metrics::kMargin, top}, {layout_.width - Metrics::kMargin, top}, "rule");
  const Legend legend = MakeLegend(used_, {Metrics::kMargin, top + 4}, room);
  absl::StrAppend(&text, "\n", legend.elements);
  double y = top + 4 + legend.height + 16;
  for (const std::string& note : Notes()) {
    for (const std::string& line : Wrap(note, room / kNoteFont)) {
      absl::StrAppend(&text, TextAt({Metrics::kMargin, y}, Anchor::kStart, "note", line), "\n");
      y += kNoteLine;
    }
  }
  *height = y - kNoteLine + Metrics::kMargin - top;
  return text;
}

std::string Drawing::Render(absl::string_view style) {
  layout_ = Arrange(history_, view_, options_.width, HeadTop());
  std::string body = Stripes() + Lanes();
  body += DrawArrows(history_, view_, layout_, used_);
  for (const PlacedEvent& event : layout_.events) body += EventAt(event);
  body += LaneHeads(HeadTop());
  double bottom = layout_.lanes_bottom;
  if (bottom > kTall) {
    body += LaneHeads(bottom);
    bottom += layout_.head_height;
  }
  bottom += 6;
  double foot = 0;
  const std::string text = Foot(bottom, &foot);
  const std::string width = Number(layout_.width);
  const std::string height = Number(bottom + foot);
  return absl::StrCat(
      "<svg xmlns=\"http://www.w3.org/2000/svg\" class=\"lamppost-diagram\" role=\"img\" aria-label=\"",
      Markup(Summary()), "\" width=\"", width, "\" height=\"", height, "\" viewBox=\"0 0 ", width, " ",
      height, "\">\n<title>", Markup(Summary()), "</title>\n", style,
      "<rect class=\"paper\" width=\"100%\" height=\"100%\"/>\n", Head(), body, text, "</svg>\n");
}

using Json = nlohmann::ordered_json;

constexpr size_t kTextBytesMax = 1024;

std::string Cut(absl::string_view text) {
  return CutToBytes(Printable(text), kTextBytesMax);
}

DrawOptions With(DrawOptions options, Quiet quiet) {
  options.quiet = quiet;
  return options;
}

// Escapes JSON for a script element, so that it can neither end the element nor open a comment.
std::string ForScript(const Json& json) {
  const std::string text = json.dump(-1, ' ', /*ensure_ascii=*/true, Json::error_handler_t::replace);
  return absl::StrReplaceAll(text, {{"<", "\\u003c"}, {">", "\\u003e"}, {"&", "\\u0026"}});
}

Json EventJson(const Point& point, size_t id) {
  std::set<std::string> keys;
  for (const std::string& key : point.event.keys) keys.insert(Cut(key));
  for (const Event& mark : point.marks) {
    for (const std::string& key : mark.keys) keys.insert(Cut(key));
  }
  Json facts = Json::array();
  for (const auto& [name, text] : FactsOf(point)) facts.push_back({name, Cut(text)});
  Json json;
  json["id"] = id;
  json["lane"] = point.lane;
  json["place"] = point.place;
  json["kind"] = std::string(NameOf(point.event.kind));
  json["is_of_process"] = IsOfProcess(point.event.kind);
  json["counter"] = absl::StrCat(point.event.counter);  // Numbers in scripts are only exact up to 2^53.
  json["seen"] = point.seen;
  json["is_quiet"] = IsQuiet(point);
  json["keys"] = keys;
  json["facts"] = std::move(facts);
  return json;
}

Json HistoryJson(const History& history, const std::set<size_t>& included) {
  Json json;
  json["lanes"] = Json::array();
  for (const Lane& lane : history.lanes) {
    json["lanes"].push_back({{"node", Cut(lane.node)}, {"points", lane.points.size()}});
  }
  json["events"] = Json::array();
  for (const size_t id : included) json["events"].push_back(EventJson(history.points[id], id));
  json["arrows"] = Json::array();
  const auto end = [&included](size_t point) {
    return included.count(point) > 0 ? Json(point) : Json(nullptr);
  };
  for (size_t id = 0; id < history.arrows.size(); ++id) {
    const Arrow& arrow = history.arrows[id];
    if (end(arrow.from).is_null() && end(arrow.to).is_null()) continue;
    Json one;
    one["id"] = id;
    one["from"] = end(arrow.from);
    one["to"] = end(arrow.to);
    one["status"] = std::string(NameOf(arrow.status));
    one["text"] = Cut(Describe(history, arrow));
    json["arrows"].push_back(std::move(one));
  }
  json["complete"] = included.size() == history.points.size();
  return json;
}

std::string DrawingPart(absl::string_view name, const std::string& svg, bool is_first) {
  return absl::StrCat("<div class=\"drawing\" data-quiet=\"", name, "\"", is_first ? "" : " hidden", ">\n",
                      svg, "</div>\n");
}

}  // namespace

std::string RenderSvg(const History& history, const DrawOptions& options) {
  return Drawing(history, options).Render(absl::StrCat("<style>\n", kDrawingCss, "</style>\n"));
}

std::string RenderHtml(const History& history, const DrawOptions& options) {
  const DrawOptions without = With(options, Quiet::kHidden);
  const DrawOptions with = With(options, Quiet::kShown);
  const View brief = Choose(history, without);
  std::set<size_t> included(brief.points.begin(), brief.points.end());
  const bool has_quiet = brief.quiet_hidden > 0;
  const bool is_quiet_first = has_quiet && options.quiet == Quiet::kShown;
  std::string drawings = DrawingPart("hidden", RenderSvg(history, without), !is_quiet_first);
  if (has_quiet) {
    for (const size_t point : Choose(history, with).points) included.insert(point);
    drawings += DrawingPart("shown", RenderSvg(history, with), is_quiet_first);
  }
  const std::string quiet_box = absl::StrCat("<label><input id=\"quiet\" type=\"checkbox\"",
                                             is_quiet_first ? " checked" : "", "> all events</label>\n");
  const std::string title = options.title.empty() ? "Space-time diagram" : options.title;
  return absl::StrCat(
      "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n<meta "
      "http-equiv=\"Content-Security-Policy\" "
      "content=\"default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'\">\n"
      "<meta name=\"viewport\" content=\"width=device-width\">\n<title>",
      Markup(title), "</title>\n<style>\n", kViewerCss, kMarksCss, "</style>\n</head>\n<body>\n<header>\n",
      kControlsHtml, has_quiet ? quiet_box : "",
      "<output id=\"shown\"></output>\n</header>\n<main id=\"drawings\">\n", drawings, "</main>\n",
      kPanelHtml, "<script type=\"application/json\" id=\"history\">",
      ForScript(HistoryJson(history, included)), "</script>\n<script>\n", kViewerJs,
      "</script>\n</body>\n</html>\n");
}

Viewer ViewerParts() {
  return {kViewerJs, absl::StrCat(kDrawingCss, kMarksCss), kControlsHtml, kPanelHtml};
}

std::string RenderUpdate(const History& history, const DrawOptions& options) {
  Drawing drawing(history, options);
  const View& view = drawing.view();
  Json update;
  update["drawing"] = DrawingPart("", drawing.Render(""), true);
  update["history"] = HistoryJson(history, {view.points.begin(), view.points.end()});
  update["earlier"] = view.earlier_left_out;
  update["later"] = view.later_left_out;
  return update.dump(-1, ' ', false, Json::error_handler_t::replace);
}

}  // namespace lamppost::diagram
