// Stores a trace as JSON lines with one event each, to be drawn later. Pure.
//
//   kind      string: "send", "receive", "write", "request", "response", "progress", "drop", "delay",
//             "duplicate", "conflict", "start", "stop", "crash", "gap" or "note"
//   node      string
//   counter   number; like all numbers except unix_us an integer from 0 to 2^64 - 1
//   previous_counter  number
//   unix_us   number; may be negative
//   message   {"from": string, "to": string, "counter": number}
//   is_answer true or false
//   is_quiet  true or false
//   what      string
//   refusal   string
//   keys      [string…]
//   entries   number
//   detail    string
//   delay_ms  number
//   vector    {process: number…}
//   is_primary  true or false
//   client_counter  number
//   request_id  string
//   error     string
//
// kind and node are always present. Other members are omitted if they equal those of an empty Event.
#ifndef LAMPPOST_CLIENTS_DIAGRAM_EXPORT_H_
#define LAMPPOST_CLIENTS_DIAGRAM_EXPORT_H_

#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "clients/diagram/event.h"
#include "clients/diagram/history.h"
#include "clients/diagram/layout.h"

namespace lamppost::diagram {

// Returns a line with its newline. Bytes that are not UTF-8 become U+FFFD, because JSON cannot represent
// them.
std::string ToJsonLine(const Event& event);
std::string ToJsonl(const std::vector<Event>& events);

// Ignores empty lines and unknown members. INVALID_ARGUMENT (TRACE_INVALID) names the line and the invalid
// member.
absl::StatusOr<std::vector<Event>> ParseJsonl(absl::string_view text);

// Exports a history as a log for ShiViz (https://bestchai.bitbucket.io/shiviz/): the pattern on the first
// line, an empty line, and two lines for each event. Pure.
//
// Recomputes the vector clocks over the exported events, so that each host counts 1, 2, 3, …; causality
// through omitted messages is kept. Characters that ShiViz does not allow in host names become "_", with a
// number if two names become equal.
std::string ToShiviz(const History& history, Quiet quiet);

}  // namespace lamppost::diagram

#endif  // LAMPPOST_CLIENTS_DIAGRAM_EXPORT_H_
