// The parts of a diagram: symbols, legend and messages. Pure.
#ifndef LAMPPOST_CLIENTS_DIAGRAM_SVG_PARTS_H_
#define LAMPPOST_CLIENTS_DIAGRAM_SVG_PARTS_H_

#include <set>
#include <string>

#include "absl/strings/string_view.h"
#include "clients/diagram/event.h"
#include "clients/diagram/history.h"
#include "clients/diagram/layout.h"

namespace lamppost::diagram {

// The symbols of a diagram, in the order of the legend.
enum class Sign {
  kSend,
  kReceive,
  kWrite,
  kConflict,
  kStart,
  kStop,
  kCrash,
  kGap,
  kNote,
  kPrimary,
  kAway,
  kMessage,
  kDelayed,
  kCopy,
  kLost,
  kUnseen,
  kOutside,
  kRefusal,
  kQuiet,
  kCut,
};

// Returns the symbol for a kind of event. Drops, delays and duplicates have none: they are shown at their
// message.
Sign SignOf(Event::Kind kind);

// Draws the symbol of an event.
std::string Glyph(Sign sign, Spot at);
// Draws the band around a lane while its node is the primary.
std::string PrimaryBand(double x, double top, double bottom);
// Draws the cross at the end of a lost message.
std::string LostCross(Spot at);

struct Legend {
  std::string elements;
  double height = 0;
};

// Explains the used symbols, in as many lines as necessary.
Legend MakeLegend(const std::set<Sign>& used, Spot top_left, double width);

// Draws all messages of the view, with one element each. Adds their symbols to `used`.
std::string DrawArrows(const History& history, const View& view, const Layout& layout, std::set<Sign>& used);

// Formats a number with at most one decimal.
std::string Number(double value);

enum class Anchor { kStart, kMiddle, kEnd };

// A <text> element. Escapes `text`. `style`: a class of the style sheet.
std::string TextAt(Spot at, Anchor anchor, absl::string_view style, absl::string_view text);

// The tooltip of an element, escaped and truncated.
std::string Tooltip(absl::string_view text);

std::string LineAt(Spot from, Spot to, absl::string_view style);

}  // namespace lamppost::diagram

#endif  // LAMPPOST_CLIENTS_DIAGRAM_SVG_PARTS_H_
