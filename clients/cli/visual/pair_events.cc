#include "clients/cli/visual/pair_events.h"

#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "clients/diagram/history.h"
#include "services/common/reasons.h"

namespace lamppost::cli {
namespace {

struct PairNote {
  const char* what;  // See diagram::Event::what.
  std::string words;
  bool is_quiet = false;
};

// Returns what an error tells a client about its attempt, or an empty text.
const char* MeaningOfError(const std::string& error) {
  if (error == reasons::kNoPrimary) return "attempt refused";
  return error == reasons::kPrimaryLost ? "outcome unknown" : "";
}

PairNote NoteOnRoles(const kv::v1::TraceEvent& traced, const std::optional<std::string>& former_primary,
                     const std::string& node_id) {
  const std::string& primary = traced.primary();
  // Advice for an operator may follow the semicolon.
  const std::string news = traced.detail().substr(0, traced.detail().find("; "));
  const std::string reason = news.empty() ? "" : "; " + news;
  const bool is_new = former_primary.value_or(primary) != primary;
  if (is_new && primary == node_id) return {diagram::kNewRole, "becomes the primary" + reason};
  if (is_new && former_primary == node_id) return {diagram::kNewRole, "is no longer the primary" + reason};
  if (is_new && !primary.empty()) return {"pair", "becomes the replica of " + primary};
  // Another node only repeats what its primary or its witness has said.
  if (!news.empty()) return {"pair", news, former_primary == primary && primary != node_id};
  if (primary == node_id) return {"pair", "is the primary"};
  return {"pair", primary.empty() ? "has no primary" : "is the replica of " + primary};
}

// The response is a separate event, and a partitioned primary may never send it.
std::string WordsOfReplay(const kv::v1::TraceEvent& traced) {
  std::string words = "recognizes the request id, and does not run the call again";
  const std::string& result = traced.error().empty() ? traced.detail() : traced.error();
  if (!result.empty()) absl::StrAppend(&words, "; its result was ", result);
  if (traced.write_counter() == 0) return words;
  return absl::StrCat(words, ", which ", traced.peer(), " wrote at ",
                      diagram::CounterText(traced.write_counter()));
}

// Returns nullopt for an event with a counter of its own.
std::optional<PairNote> PairNoteOf(const kv::v1::TraceEvent& traced,
                                   const std::optional<std::string>& former_primary,
                                   const diagram::Event& event) {
  const std::string& peer = traced.peer();
  const std::string& detail = traced.detail();
  switch (traced.kind()) {
    case kv::v1::TRACE_EVENT_KIND_FORWARD_UNCHANGED:
      return PairNote{
          "pass", absl::StrCat("forwards a client's ", detail, " to ", peer, ", with the client's counter")};
    case kv::v1::TRACE_EVENT_KIND_REFUSAL:
      return PairNote{"refusal",
                      absl::StrCat("refuses a call ", peer.empty() ? "of a client" : "from " + peer,
                                   traced.keys().empty() ? "" : " for " + diagram::KeysOf(event), " with ",
                                   traced.error())};
    case kv::v1::TRACE_EVENT_KIND_WAIT:
      return PairNote{"wait", absl::StrCat("waits until ", peer, " confirms ", detail)};
    case kv::v1::TRACE_EVENT_KIND_CONFIRMATION:
      return PairNote{diagram::kConfirmation, absl::StrCat("learns that ", peer, " has confirmed ", detail)};
    case kv::v1::TRACE_EVENT_KIND_CLAIM:
      return PairNote{"claim", "asks the witness for consent to serve without its peer"};
    case kv::v1::TRACE_EVENT_KIND_CLAIM_GRANTED:
      return PairNote{"granted", "the witness consents"};
    case kv::v1::TRACE_EVENT_KIND_CLAIM_REFUSED:
      return PairNote{"refused", "the witness refuses"};
    case kv::v1::TRACE_EVENT_KIND_CLAIM_UNANSWERED:
      return PairNote{"unanswered", "the witness does not respond"};
    case kv::v1::TRACE_EVENT_KIND_PAIR:
      return NoteOnRoles(traced, former_primary, event.node);
    case kv::v1::TRACE_EVENT_KIND_UNDO:
      return PairNote{"undo",
                      absl::StrCat("rolls back its unacknowledged writes of ", diagram::KeysOf(event))};
    case kv::v1::TRACE_EVENT_KIND_REPLAY:
      return PairNote{"replay", WordsOfReplay(traced)};
    default:
      return std::nullopt;
  }
}

// Turns the event of a call into one end of a message, if the other end is the peer.
void ConnectCall(const kv::v1::TraceEvent& traced, diagram::Event* event) {
  const bool is_forward = traced.kind() == kv::v1::TRACE_EVENT_KIND_FORWARD;
  if (is_forward) event->client_counter = traced.sent_counter();
  if (is_forward || traced.kind() == kv::v1::TRACE_EVENT_KIND_RESPONSE) {
    event->kind = diagram::Event::Kind::kSend;
    event->message = {event->node, traced.peer(), traced.counter()};
  } else {
    event->kind = diagram::Event::Kind::kReceive;
    event->message = {traced.peer(), event->node, traced.sent_counter()};
  }
}

bool IsOfCall(kv::v1::TraceEventKind kind) {
  return kind == kv::v1::TRACE_EVENT_KIND_REQUEST || kind == kv::v1::TRACE_EVENT_KIND_RESPONSE ||
         kind == kv::v1::TRACE_EVENT_KIND_FORWARD || kind == kv::v1::TRACE_EVENT_KIND_PEER_RESPONSE;
}

}  // namespace

bool IsQuietAtPair(const kv::v1::TraceEvent& traced) {
  if (IsOfCall(traced.kind()) && absl::StartsWith(traced.detail(), "Explain")) return true;
  const bool is_of_failover =
      traced.kind() >= kv::v1::TRACE_EVENT_KIND_CLAIM && traced.kind() <= kv::v1::TRACE_EVENT_KIND_UNDO;
  return traced.keys().empty() && traced.error().empty() && !is_of_failover;
}

bool HasChangedFaults(const kv::v1::TraceEvent& traced) {
  return traced.has_primary() &&
         (traced.detail() == "SetLinkFaultResponse" || traced.detail() == "ClearLinkFaultsResponse");
}

void AddPairFacts(const kv::v1::TraceEvent& traced, const std::optional<std::string>& former_primary,
                  diagram::Event* event) {
  if (!traced.has_primary()) return;
  event->is_primary = traced.primary() == event->node;
  event->request_id = traced.request_id();
  event->error = traced.error();
  if (std::optional<PairNote> note = PairNoteOf(traced, former_primary, *event)) {
    event->kind = diagram::Event::Kind::kNote;
    event->what = note->what;
    event->detail = std::move(note->words);
    event->is_quiet |= note->is_quiet;
    event->previous_counter.reset();
    event->message = {};
  } else if (IsOfCall(traced.kind())) {
    event->what = traced.detail();
    event->detail = MeaningOfError(traced.error());
    if (!traced.peer().empty()) ConnectCall(traced, event);
  }
}

}  // namespace lamppost::cli
