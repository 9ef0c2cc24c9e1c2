// Converts a recorded run to a file: a picture, a web page, or a log for other programs.
#ifndef LAMPPOST_TESTS_SIM_DRAWING_H_
#define LAMPPOST_TESTS_SIM_DRAWING_H_

#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "clients/diagram/event.h"
#include "tests/sim/diagram.h"
#include "tests/sim/plan.h"

namespace lamppost::sim {

enum class DrawingFormat { kSvg, kHtml, kShiviz, kJsonl, kPlayground };

// Selects the format by the file name. INVALID_ARGUMENT: it does not end in .svg, .html, .shiviz, .jsonl or
// .playground.
absl::StatusOr<DrawingFormat> DrawingFormatOf(const std::string& path);

// Returns the contents of the file. INVALID_ARGUMENT: there are no events. Other errors are as for
// diagram::Build.
absl::StatusOr<std::string> Draw(std::vector<diagram::Event> events, DrawingFormat format,
                                 const std::string& title);

// Runs the plan, and returns the first line of a file for the playground; the events follow it as JSON lines.
// The line is {"title", "problems", "ids", "entries": [{"untilUs", "id", "node"}…]}, with an entry for each
// change of a node in the time range. "node" is from playground::NodeJson, or null while the node is down.
// RESOURCE_EXHAUSTED if the line would exceed 128 MiB.
absl::StatusOr<std::string> RecordStates(const Plan& plan, DiagramRecorder::TimeRange time_range,
                                         const std::string& title);

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_DRAWING_H_
