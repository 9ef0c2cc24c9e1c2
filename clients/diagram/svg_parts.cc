#include "clients/diagram/svg_parts.h"

#include <algorithm>
#include <cmath>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "clients/diagram/event.h"
#include "clients/diagram/history.h"

namespace lamppost::diagram {
namespace {

constexpr double kLegendRow = 22;
constexpr double kLegendEvent = 26;  // Width of an event's symbol.
constexpr double kLegendLine = 48;   // Width of a message's symbol.
constexpr double kLegendSpace = 10;  // Between two entries.
constexpr double kLegendFont = 11.5;

std::string Circle(Spot at, double radius, absl::string_view style) {
  return absl::StrCat("<circle class=\"", style, "\" cx=\"", Number(at.x), "\" cy=\"", Number(at.y),
                      "\" r=\"", Number(radius), "\"/>");
}

std::string Path(absl::string_view style, absl::string_view path) {
  return absl::StrCat("<path class=\"", style, "\" d=\"", path, "\"/>");
}

// "x y", relative to `at`.
std::string At(Spot at, double dx, double dy) {
  return absl::StrCat(Number(at.x + dx), " ", Number(at.y + dy));
}

std::string Cross(Spot at, double arm, absl::string_view style) {
  return Path(style, absl::StrCat("M", At(at, -arm, -arm), "L", At(at, arm, arm), "M", At(at, -arm, arm), "L",
                                  At(at, arm, -arm)));
}

std::string Square(Spot at) {
  constexpr double kHalf = 5.5;
  return absl::StrCat("<rect class=\"solid\" x=\"", Number(at.x - kHalf), "\" y=\"", Number(at.y - kHalf),
                      "\" width=\"", Number(2 * kHalf), "\" height=\"", Number(2 * kHalf), "\"/>");
}

std::string Diamond(Spot at) {
  constexpr double kArm = 8;
  return absl::StrCat(Path("diamond", absl::StrCat("M", At(at, 0, -kArm), "L", At(at, kArm, 0), "L",
                                                   At(at, 0, kArm), "L", At(at, -kArm, 0), "Z")),
                      TextAt({at.x, at.y + 3.8}, Anchor::kMiddle, "bang", "!"));
}

std::string ZigZag(Spot at) {
  return absl::StrCat(
      Path("blank", absl::StrCat("M", At(at, 0, -9), "L", At(at, 0, 9))),
      Path("zigzag", absl::StrCat("M", At(at, 0, -10), "L", At(at, 6, -6), "L", At(at, -6, -1), "L",
                                  At(at, 6, 3), "L", At(at, -6, 8), "L", At(at, 0, 11))));
}

// Draws a sample message for the legend.
std::string MessageSample(Sign sign, Spot at) {
  const Spot from{at.x - 18, at.y};
  const Spot to{at.x + 18, at.y};
  const auto head = [&to](absl::string_view style) {
    return Path(style, absl::StrCat("M", At(to, 0, 0), "L", At(to, -9, -4), "L", At(to, -9, 4), "Z"));
  };
  const Spot neck{to.x - 7, to.y};
  switch (sign) {
    case Sign::kDelayed:
      return absl::StrCat(LineAt(from, neck, "message delayed"), head("head"));
    case Sign::kCopy:
      return absl::StrCat(LineAt(from, neck, "message double"), LineAt(from, neck, "core"), head("head"));
    case Sign::kLost:
      return absl::StrCat(LineAt(from, at, "message"), LostCross({at.x + 6, at.y}));
    case Sign::kUnseen:
      return absl::StrCat(LineAt(from, {at.x + 4, at.y}, "message"),
                          TextAt({at.x + 12, at.y + 4.5}, Anchor::kMiddle, "open", "?"));
    case Sign::kOutside:
      return absl::StrCat(LineAt(at, neck, "message"), head("head"));
    case Sign::kRefusal:
      return absl::StrCat(LineAt(from, neck, "message thin"), head("head"));
    case Sign::kQuiet:
      return absl::StrCat(LineAt(from, neck, "message thin quiet"), head("head quiet"));
    case Sign::kCut:
      return absl::StrCat(LineAt(from, {at.x + 4, at.y}, "message"),
                          TextAt({at.x + 12, at.y + 2}, Anchor::kMiddle, "open", "…"));
    default:
      return absl::StrCat(LineAt(from, neck, "message"), head("head"));
  }
}

std::string Sample(Sign sign, Spot at) {
  if (sign == Sign::kPrimary) return PrimaryBand(at.x, at.y - 9, at.y + 9);
  if (sign == Sign::kAway) return LineAt({at.x, at.y - 10}, {at.x, at.y + 10}, "lane away");
  if (sign > Sign::kAway) return MessageSample(sign, at);
  return Glyph(sign, at);
}

absl::string_view Meaning(Sign sign) {
  switch (sign) {
    case Sign::kSend:
      return "sends";
    case Sign::kReceive:
      return "receives";
    case Sign::kWrite:
      return "writes";
    case Sign::kConflict:
      return "finds a conflict";
    case Sign::kStart:
      return "starts";
    case Sign::kStop:
      return "stops";
    case Sign::kCrash:
      return "crashes";
    case Sign::kGap:
      return "events may be missing";
    case Sign::kNote:
      return "note";
    case Sign::kPrimary:
      return "is the primary";
    case Sign::kAway:
      return "not running";
    case Sign::kMessage:
      return "message";
    case Sign::kDelayed:
      return "delayed message";
    case Sign::kCopy:
      return "duplicated message";
    case Sign::kLost:
      return "lost message";
    case Sign::kUnseen:
      return "delivery not observed";
    case Sign::kOutside:
      return "other end not drawn";
    case Sign::kRefusal:
      return "refusal";
    case Sign::kQuiet:
      return "heartbeat or ordinary answer";
    case Sign::kCut:
      return "arrives later";
  }
  return "";
}

}  // namespace

Sign SignOf(Event::Kind kind) {
  switch (kind) {
    case Event::Kind::kReceive:
    case Event::Kind::kRequest:
      return Sign::kReceive;
    case Event::Kind::kWrite:
      return Sign::kWrite;
    case Event::Kind::kConflict:
      return Sign::kConflict;
    case Event::Kind::kStart:
      return Sign::kStart;
    case Event::Kind::kStop:
      return Sign::kStop;
    case Event::Kind::kCrash:
      return Sign::kCrash;
    case Event::Kind::kGap:
      return Sign::kGap;
    case Event::Kind::kNote:
    case Event::Kind::kProgress:
      return Sign::kNote;
    default:
      return Sign::kSend;
  }
}

std::string Glyph(Sign sign, Spot at) {
  switch (sign) {
    case Sign::kReceive:
      return Circle(at, Metrics::kGlyph - 0.5, "solid");
    case Sign::kWrite:
      return Square(at);
    case Sign::kConflict:
      return Diamond(at);
    case Sign::kStart:
      return LineAt({at.x - 9, at.y}, {at.x + 9, at.y}, "bar");
    case Sign::kStop:
      return absl::StrCat(LineAt({at.x - 9, at.y - 2.5}, {at.x + 9, at.y - 2.5}, "bar slim"),
                          LineAt({at.x - 9, at.y + 2.5}, {at.x + 9, at.y + 2.5}, "bar slim"));
    case Sign::kCrash:
      return Cross(at, 7, "cross");
    case Sign::kGap:
      return ZigZag(at);
    case Sign::kNote:
      return Path("solid", absl::StrCat("M", At(at, -6, -6), "L", At(at, 6, 0), "L", At(at, -6, 6), "Z"));
    default:
      return Circle(at, Metrics::kGlyph - 1, "hollow");
  }
}

std::string PrimaryBand(double x, double top, double bottom) {
  return absl::StrCat(
      "<path class=\"band\" stroke=\"currentColor\" stroke-opacity=\".25\" stroke-width=\"18\" d=\"M",
      At({x, top}, 0, 0), "V", Number(bottom), "\"/>");
}

std::string LostCross(Spot at) {
  return absl::StrCat(Cross(at, 5.5, "cross around"), Cross(at, 5.5, "cross"));
}

Legend MakeLegend(const std::set<Sign>& used, Spot top_left, double width) {
  Legend legend;
  Spot at = top_left;
  at.y += kLegendRow / 2;
  for (const Sign sign : used) {
    const double room = sign > Sign::kAway ? kLegendLine : kLegendEvent;
    const double needed = room + WidthEm(Meaning(sign)) * kLegendFont;
    if (at.x > top_left.x && at.x + needed > top_left.x + width) {
      at = {top_left.x, at.y + kLegendRow};
    }
    absl::StrAppend(&legend.elements, "<g>", Sample(sign, {at.x + (room - 6) / 2, at.y}),
                    TextAt({at.x + room, at.y + 4}, Anchor::kStart, "note", Meaning(sign)), "</g>\n");
    at.x += needed + kLegendSpace;
  }
  legend.height = used.empty() ? 0 : at.y + kLegendRow / 2 - top_left.y;
  return legend;
}

namespace {

constexpr double kHeadLength = 10;
constexpr double kHeadHalfWidth = 4.2;
constexpr double kStubMax = 26;    // Length of a message whose other end is not in the drawing.
constexpr double kDescent = 7;     // How far a message descends if it does not arrive.
constexpr double kClearance = 11;  // Between a line and the events of a lane that it crosses.

double Length(Spot a, Spot b) {
  return std::hypot(b.x - a.x, b.y - a.y);
}

// The point at `distance` from a towards b.
Spot Towards(Spot a, Spot b, double distance) {
  const double length = std::max(Length(a, b), 1.0);
  return {a.x + (b.x - a.x) * distance / length, a.y + (b.y - a.y) * distance / length};
}

// A quadratic curve, which is straight if `by` is the midpoint.
struct Curve {
  Spot from;
  Spot by;
  Spot to;

  Spot At(double t) const {
    const double a = (1 - t) * (1 - t);
    const double b = 2 * t * (1 - t);
    const double c = t * t;
    return {a * from.x + b * by.x + c * to.x, a * from.y + b * by.y + c * to.y};
  }
  std::string Path() const {
    const auto at = [](Spot spot) { return absl::StrCat(Number(spot.x), " ", Number(spot.y)); };
    const bool is_straight =
        std::abs((from.x + to.x) / 2 - by.x) + std::abs((from.y + to.y) / 2 - by.y) < 0.1;
    if (is_straight) return absl::StrCat("M", at(from), "L", at(to));
    return absl::StrCat("M", at(from), "Q", at(by), " ", at(to));
  }
};

Curve Straight(Spot from, Spot to) {
  return {from, {(from.x + to.x) / 2, (from.y + to.y) / 2}, to};
}

enum class End { kHead, kCross, kQuestion, kEllipsis };

// The appearance of a message.
struct Look {
  Curve curve;
  End end = End::kHead;
  bool is_stub = false;
  Sign sign = Sign::kMessage;
  bool is_thin = false;
  bool is_quiet = false;
};

class Drawer {
 public:
  Drawer(const History& history, const Layout& layout, std::set<Sign>& used);

  std::string Draw(size_t index);

 private:
  Look LookOf(const Arrow& arrow) const;
  Curve Between(Spot from, Spot to, size_t from_lane, size_t to_lane) const;
  Curve Stub(const Arrow& arrow) const;
  std::string EndOf(const Look& look) const;

  const PlacedEvent* Placed(size_t point) const {
    if (point == Arrow::kNowhere || layout_.event_of[point] == Arrow::kNowhere) return nullptr;
    return &layout_.events[layout_.event_of[point]];
  }

  const History& history_;
  const Layout& layout_;
  std::set<Sign>& used_;
  std::vector<std::vector<double>> y_of_lane_;  // Of its events, downwards.
};

Drawer::Drawer(const History& history, const Layout& layout, std::set<Sign>& used)
    : history_(history), layout_(layout), used_(used), y_of_lane_(history.lanes.size()) {
  for (const PlacedEvent& event : layout.events)
    y_of_lane_[history.points[event.point].lane].push_back(event.spot.y);
}

// Straight, unless it would cross an event of a lane in between. Then it bends around that event.
Curve Drawer::Between(Spot from, Spot to, size_t from_lane, size_t to_lane) const {
  from = Towards(from, to, Metrics::kGlyph);
  to = Towards(to, from, Metrics::kGlyph + 1);
  Curve curve = Straight(from, to);
  const size_t first = std::min(from_lane, to_lane);
  const size_t last = std::max(from_lane, to_lane);
  for (size_t lane = first + 1; lane < last; ++lane) {
    const double t = (layout_.lanes[lane].x - from.x) / (to.x - from.x);
    const double y = curve.At(t).y;
    const std::vector<double>& events = y_of_lane_[lane];
    auto near = std::lower_bound(events.begin(), events.end(), y - kClearance);
    if (near == events.end() || *near > y + kClearance) continue;
    const double target = y < *near ? *near - kClearance - 3 : *near + kClearance + 3;
    curve.by.y += (target - y) / (2 * t * (1 - t));
    break;
  }
  return curve;
}

// A short line on the side of the other node.
Curve Drawer::Stub(const Arrow& arrow) const {
  const double length = std::min(kStubMax, layout_.lane_gap * 0.7);
  const double across = arrow.message.from < arrow.message.to ? length : -length;
  if (const PlacedEvent* const from = Placed(arrow.from)) {
    const Spot far{from->spot.x + across, from->spot.y + kDescent};
    return Straight(Towards(from->spot, far, Metrics::kGlyph), far);
  }
  const Spot to = Placed(arrow.to)->spot;
  const Spot far{to.x - across, to.y - kDescent};
  return Straight(far, Towards(to, far, Metrics::kGlyph + 1));
}

Look Drawer::LookOf(const Arrow& arrow) const {
  Look look;
  const Event& event = history_.points[arrow.from != Arrow::kNowhere ? arrow.from : arrow.to].event;
  look.is_thin = event.is_quiet || IsRefusal(event);
  look.is_quiet = event.is_quiet;
  if (event.is_quiet) look.sign = Sign::kQuiet;
  if (IsRefusal(event)) look.sign = Sign::kRefusal;
  if (arrow.is_delayed) look.sign = Sign::kDelayed;
  if (arrow.status == Arrow::Status::kArrivedAsCopy) look.sign = Sign::kCopy;
  if (arrow.status == Arrow::Status::kLost) look.end = End::kCross;
  if (arrow.status == Arrow::Status::kUnseen) look.end = End::kQuestion;
  if (arrow.to != Arrow::kNowhere && Placed(arrow.to) == nullptr) look.end = End::kEllipsis;

  const PlacedEvent* from = Placed(arrow.from);
  const PlacedEvent* to = Placed(arrow.to);
  const auto from_lane = history_.LaneOf(arrow.message.from);
  const auto to_lane = history_.LaneOf(arrow.message.to);
  if (from != nullptr && to != nullptr) {
    look.curve = Between(from->spot, to->spot, *from_lane, *to_lane);
  } else if (from != nullptr && to_lane.has_value() && *to_lane != *from_lane) {
    // Ends in the last gap before the receiver's lane.
    const Spot end{layout_.lanes[*to_lane].x + layout_.lane_gap * (*to_lane > *from_lane ? -0.35 : 0.35),
                   from->spot.y + kDescent};
    look.curve = Straight(Towards(from->spot, end, Metrics::kGlyph), end);
  } else {
    look.curve = Stub(arrow);
    look.is_stub = true;
    if (look.end == End::kQuestion) look.end = End::kHead;
  }
  return look;
}

std::string Drawer::EndOf(const Look& look) const {
  const Spot tip = look.curve.to;
  switch (look.end) {
    case End::kCross:
      return LostCross(tip);
    case End::kQuestion:
      return TextAt({Towards(tip, look.curve.by, -9).x, tip.y + 6}, Anchor::kMiddle, "open", "?");
    case End::kEllipsis:
      return TextAt({Towards(tip, look.curve.by, -9).x, tip.y + 3}, Anchor::kMiddle, "open", "…");
    case End::kHead:
      break;
  }
  const Spot base = Towards(tip, look.curve.by, kHeadLength);
  const double across_x = (tip.y - base.y) / kHeadLength * kHeadHalfWidth;
  const double across_y = (base.x - tip.x) / kHeadLength * kHeadHalfWidth;
  const auto at = [](double x, double y) { return absl::StrCat(Number(x), " ", Number(y)); };
  return absl::StrCat("<path class=\"head", look.is_quiet ? " quiet" : "", "\" d=\"M", at(tip.x, tip.y), "L",
                      at(base.x + across_x, base.y + across_y), "L", at(base.x - across_x, base.y - across_y),
                      "Z\"/>");
}

std::string Drawer::Draw(size_t index) {
  const Arrow& arrow = history_.arrows[index];
  const Look look = LookOf(arrow);
  std::string style = "message";
  if (look.is_thin) style += " thin";
  if (look.is_quiet) style += " quiet";
  if (arrow.is_delayed) style += " delayed";
  const bool is_copy = look.sign == Sign::kCopy;
  if (is_copy) style += " double";
  used_.insert(look.sign);
  if (look.end == End::kCross) used_.insert(Sign::kLost);
  if (look.end == End::kQuestion) used_.insert(Sign::kUnseen);
  if (look.end == End::kEllipsis) used_.insert(Sign::kCut);
  if (look.is_stub) used_.insert(Sign::kOutside);

  // Ends the line inside the arrow head, so that its width does not blunt the tip.
  Curve line = look.curve;
  if (look.end == End::kHead) line.to = Towards(line.to, line.by, kHeadLength - 3);
  const std::string path = line.Path();
  std::string elements = absl::StrCat("<g class=\"arrow\" data-arrow=\"", index, "\"><title>",
                                      Tooltip(Describe(history_, arrow)), "</title><path class=\"", style,
                                      "\" d=\"", path, "\"/>");
  if (is_copy) absl::StrAppend(&elements, "<path class=\"core\" d=\"", path, "\"/>");
  absl::StrAppend(&elements, "<path class=\"reach\" d=\"", path, "\"/>", EndOf(look), "</g>\n");
  return elements;
}

}  // namespace

std::string DrawArrows(const History& history, const View& view, const Layout& layout, std::set<Sign>& used) {
  Drawer drawer(history, layout, used);
  std::string elements;
  for (const size_t arrow : view.arrows) elements += drawer.Draw(arrow);
  return elements;
}

std::string Number(double value) {
  const double rounded = std::round(value * 10) / 10;
  if (rounded == std::round(rounded)) return absl::StrFormat("%.0f", std::abs(rounded) == 0 ? 0 : rounded);
  return absl::StrFormat("%.1f", rounded);
}

std::string TextAt(Spot at, Anchor anchor, absl::string_view style, absl::string_view text) {
  absl::string_view anchored;
  if (anchor == Anchor::kMiddle) anchored = " text-anchor=\"middle\"";
  if (anchor == Anchor::kEnd) anchored = " text-anchor=\"end\"";
  return absl::StrCat("<text class=\"", style, "\" x=\"", Number(at.x), "\" y=\"", Number(at.y), "\"",
                      anchored, ">", Markup(text), "</text>");
}

std::string Tooltip(absl::string_view text) {
  constexpr size_t kBytesMax = 512;
  return Markup(CutToBytes(text, kBytesMax));
}

std::string LineAt(Spot from, Spot to, absl::string_view style) {
  return absl::StrCat("<line class=\"", style, "\" x1=\"", Number(from.x), "\" y1=\"", Number(from.y),
                      "\" x2=\"", Number(to.x), "\" y2=\"", Number(to.y), "\"/>");
}

}  // namespace lamppost::diagram
