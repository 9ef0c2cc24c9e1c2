// Describes replicators for the page and its diagram. The playground and the simulator share these functions.
// Pure.
#ifndef LAMPPOST_PLAYGROUND_VIEWS_H_
#define LAMPPOST_PLAYGROUND_VIEWS_H_

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "clients/diagram/event.h"
#include "services/kv/core/replication/replicator_view.h"

namespace lamppost::playground {

// Returns an event without its node, its time and the nodes of its message.
diagram::Event EventOf(diagram::Event::Kind kind, kv::TracePoint point);
// Returns the mark for a conflict that the event with this counter has revealed.
diagram::Event MarkOf(const kv::Conflict& conflict, uint64_t counter);

// Returns the versions in a batch that the node itself has written, by counter.
std::map<uint64_t, std::vector<kv::KeyedVersion>> OwnWrites(const kv::WriteBatch& batch);

// Returns protobuf's JSON form of a Duration, such as "1.500s".
std::string DurationJson(int64_t ms);

// Returns a running node as JSON: {"status", "entries": [[key, entry]…], "conflicts"}, with the parts that
// clients/console/state.js reads. `counter`: of its clock. `data`: a cursor over all of Space::kData.
// unix_ms: the node's wall clock.
std::string NodeJson(const kv::ReplicatorView& replicator, uint64_t counter, kv::Cursor* data,
                     uint64_t unix_ms);

}  // namespace lamppost::playground

#endif  // LAMPPOST_PLAYGROUND_VIEWS_H_
