// Renders a history as a space-time diagram in SVG: vertical lanes, and an arrow for each message. Shapes and
// text carry all information; colours are optional. No scripts and no external resources. Pure and
// deterministic.
#ifndef LAMPPOST_CLIENTS_DIAGRAM_SVG_H_
#define LAMPPOST_CLIENTS_DIAGRAM_SVG_H_

#include <string>

#include "clients/diagram/history.h"
#include "clients/diagram/layout.h"

namespace lamppost::diagram {

// Returns a complete UTF-8 file. Drawn events have the attribute data-event with their index in
// History::points, and messages have data-arrow with their index in History::arrows. Long texts are
// truncated, so the number of events limits the size.
std::string RenderSvg(const History& history, const DrawOptions& options);

// Renders a history as a self-contained interactive page: select an event to see its past, search by key, and
// zoom. Pure and deterministic.
//
// Returns UTF-8. The page contains the drawings with and without quiet messages, each with at most
// options.events_max events. options.quiet selects the initial one. Texts are truncated to 1 KiB each, so the
// number of events limits the size.
//
// The element "history" contains the events as JSON, for scripts and tests:
//   lanes    [{node, points: number of its points in the whole history}]
//   events   [{id: data-event, lane, place, kind, is_of_process, counter: decimal string, seen: [per lane],
//            is_quiet, keys, facts: [[name, text]…]}], only events in at least one of the drawings
//   arrows   [{id: data-arrow, from, to, status, text}]; from and to are ids of events, or null
//   complete whether every event of the history is included
std::string RenderHtml(const History& history, const DrawOptions& options);

// The parts of that page, for a page that shows changing histories.
struct Viewer {
  std::string script;  // Defines loadDiagram(history). Call it after every change of the element "drawings".
  std::string style;   // For the drawings.
  std::string controls;  // HTML of elements that the script needs.
  std::string panel;
};
Viewer ViewerParts();

// Returns JSON with these members:
//   drawing         HTML for the element "drawings", without a style sheet
//   history         as above
//   earlier, later  the numbers of events before and after options.window
std::string RenderUpdate(const History& history, const DrawOptions& options);

}  // namespace lamppost::diagram

#endif  // LAMPPOST_CLIENTS_DIAGRAM_SVG_H_
