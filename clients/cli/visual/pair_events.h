// Turns the trace events that only the nodes of a pair report into events of a diagram. A call that the
// replica forwards becomes a message, and each step of a failover becomes a note in words. Pure.
#ifndef LAMPPOST_CLIENTS_CLI_VISUAL_PAIR_EVENTS_H_
#define LAMPPOST_CLIENTS_CLI_VISUAL_PAIR_EVENTS_H_

#include <optional>
#include <string>

#include "clients/diagram/event.h"
#include "lamppost/kv/v1/trace.pb.h"

namespace lamppost::cli {

// Whether a diagram hides the event of a pair by default: it concerns no key and is no step of a failover,
// or it only inspects one node.
bool IsQuietAtPair(const kv::v1::TraceEvent& traced);

// Whether the event of a pair answers a call that has set or cleared faults.
bool HasChangedFaults(const kv::v1::TraceEvent& traced);

// Completes an event that already has the fields which a cluster reports, too. Changes nothing in a cluster.
// `former_primary`: the primary in the node's previous PAIR note, if there is one.
void AddPairFacts(const kv::v1::TraceEvent& traced, const std::optional<std::string>& former_primary,
                  diagram::Event* event);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_VISUAL_PAIR_EVENTS_H_
