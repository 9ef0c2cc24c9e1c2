// For tests: the causal order of a trace, and a check of its vector clocks.
#ifndef LAMPPOST_CLIENTS_DIAGRAM_TESTING_VECTOR_CHECK_H_
#define LAMPPOST_CLIENTS_DIAGRAM_TESTING_VECTOR_CHECK_H_

#include <cstddef>
#include <string>
#include <vector>

#include "clients/diagram/history.h"

namespace lamppost::diagram {

enum class Relation { kSelf, kPast, kFuture, kConcurrent };

// Returns whether `other` is in the past or the future of `point`, or concurrent. Both are indices into
// History::points.
Relation RelationOf(const History& history, size_t point, size_t other);

// Compares the recorded vector clocks of all pairs of events with the order given by lanes and arrows.
// Returns a line for each difference, at most History::kViolationsMax. The processes of a node count as
// consecutive, because they share a disk. If the trace has gaps or lacks a node, the vectors correctly
// contain more.
std::vector<std::string> CheckVectors(const History& history);

}  // namespace lamppost::diagram

#endif  // LAMPPOST_CLIENTS_DIAGRAM_TESTING_VECTOR_CHECK_H_
