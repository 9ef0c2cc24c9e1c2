// An event of a trace, as the input of space-time diagrams. The trace can come from a running cluster or from
// the simulator.
#ifndef LAMPPOST_CLIENTS_DIAGRAM_EVENT_H_
#define LAMPPOST_CLIENTS_DIAGRAM_EVENT_H_

#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <tuple>
#include <vector>

#include "absl/strings/string_view.h"
#include "services/common/text.h"

namespace lamppost::diagram {

// Identifies a message between two nodes. Each message of a sender has its own counter. Duplicates made on
// the way share the id.
struct MessageId {
  std::string from;
  std::string to;
  uint64_t counter = 0;  // The sender's Lamport counter when it sent the message.
  uint64_t serial = 0;   // Tells messages apart if the sender has lost its disk and repeats counters.

  bool operator==(const MessageId&) const = default;
  bool operator<(const MessageId& other) const {
    return std::tie(from, to, counter, serial) < std::tie(other.from, other.to, other.counter, other.serial);
  }
};

struct Event {
  enum class Kind {
    // Events of the node. Each has its own counter, above that of the previous event.
    kSend,
    kReceive,
    kWrite,     // A version that this node wrote: a client's write, an expiry or a record.
    kRequest,   // Of a client. `what` has its type, and message.counter its counter.
    kResponse,  // To a client. `what` has its type.
    kProgress,  // The node records that it has no further writes up to this counter.
    // Marks: they add information to the previous event of the node and share its counter.
    kDrop,       // The message is lost.
    kDelay,      // The message is delayed by delay_ms.
    kDuplicate,  // The message arrives twice.
    kConflict,   // Two concurrent versions of a key have met.
    // Events of the process, added by the collector of the trace.
    kStart,  // Started. The following events belong to a new process.
    kStop,   // Shut down.
    kCrash,  // Ended without a shutdown.
    kGap,    // Events may be missing here.
    kNote,   // A remark in `detail`, such as a cut link, a clock that a heartbeat has raised, or a claim.
  };

  Kind kind = Kind::kSend;
  std::string node;
  // The event's Lamport counter; for a mark, that of its event. For a note, the node's counter at that time.
  // May be 0 for the other events of the process, which have none.
  uint64_t counter = 0;
  // The node's counter before the event, if known. A note has it if the clock has risen without an event.
  std::optional<uint64_t> previous_counter;
  int64_t unix_us = 0;  // Selects the latest events, and orders the rows of a pair. 0: unknown.
  MessageId message;    // For kSend, kReceive, kDrop, kDelay and kDuplicate; otherwise empty.
  bool is_answer = false;
  // It concerns no key, and is no refusal: a client's request, bookkeeping, or in a simulator a heartbeat.
  // Hidden in diagrams by default.
  bool is_quiet = false;
  // "push", "catch-up", "full", "repair", "heartbeat", "greeting", "answer" or "refusal: gap"; for a write:
  // "write", "delete", "expire" or "record". For a call that a replica forwards: its type. For a note of a
  // pair: "pass", "refusal", "wait", kConfirmation, "claim", "granted", "refused", "unanswered", "undo",
  // "replay", kNewRole, or "pair" for other news about the roles.
  std::string what;
  std::string refusal;            // For kReceive: why the node has not applied the message, if so.
  std::vector<std::string> keys;  // The first ones. Client keys only.
  uint64_t entries = 0;           // Number of versions.
  std::string detail;             // One line for people: "x = 10", "red 5@A lost to blue 7@B".
  uint64_t delay_ms = 0;
  // The vector clock, including this event, with keys "A" for the first process of node A in the trace and
  // "A/2", … for later ones. Empty if unknown.
  std::map<std::string, uint64_t> vector;

  // Only the nodes of a pair report the following.
  std::optional<bool> is_primary;          // Whether the node is the primary from this event on.
  std::optional<uint64_t> client_counter;  // For a kSend that forwards a client's request: its counter.
  std::string request_id;                  // Of a call. A retry has the same one.
  std::string error;                       // The reason with which a call fails. `detail` may explain it.
};

// Event::what of the note in which a node becomes the primary, or stops being it.
inline constexpr char kNewRole[] = "role";
// Event::what of the note in which a primary learns that its replica has a write.
inline constexpr char kConfirmation[] = "confirmation";

// Returns a note at a node, whose clock showed `counter` at that time.
Event MakeNote(std::string node, uint64_t counter, std::string text);

// Inserts a note before the first event of its node with a higher counter, or before a note of a pair with
// the same counter that is not earlier.
void InsertNote(Event note, std::vector<Event>* events);

// Returns the number, or for the counter of a hybrid clock its time of day in UTC, such as "14:03:59.250001".
std::string CounterText(uint64_t counter);

// The functions below make text from a trace safe for drawings: no key or value can break the markup or
// control the page. Pure and thread-safe.

// Escapes text for the contents and attributes of SVG and HTML. Expects the result of Printable.
std::string EscapeXml(absl::string_view text);

// Applies Printable and EscapeXml.
std::string Markup(absl::string_view text);

// Estimates the width of a line in em. Assumes a wide font, because readers have different ones.
double WidthEm(absl::string_view text);

// Returns the text, or its beginning with an ellipsis if it is too wide.
std::string Fit(absl::string_view text, double width_em);

// Breaks the text into at most four lines, at spaces if possible. Omits the middle of a longer text, because
// the end of a label names the receiver or the winner.
std::vector<std::string> Wrap(absl::string_view text, double width_em);

// Truncates the text to this many bytes between two characters, and then adds an ellipsis.
std::string CutToBytes(absl::string_view text, size_t bytes_max);

}  // namespace lamppost::diagram

#endif  // LAMPPOST_CLIENTS_DIAGRAM_EVENT_H_
