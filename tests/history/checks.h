// Checks those invariants (docs/internals/testing.md) that the operations and observations of clients can
// prove wrong.
//
// Deterministic and pure. O(n log n) in the number of operations, except for those with a session, which are
// compared with all known versions of their keys.
#ifndef LAMPPOST_TESTS_HISTORY_CHECKS_H_
#define LAMPPOST_TESTS_HISTORY_CHECKS_H_

#include <vector>

#include "tests/history/history.h"

namespace lamppost::history {

// The maximum number of reported violations. Beyond it, only the first one of each invariant is added.
constexpr size_t kViolationsMax = 10;

// Returns the violations of these invariants:
//
//   I1   The counter of a client's write is above those of all versions that the client had seen before.
//   I2   No timestamp belongs to two different writes.
//   I4   The final contents of all nodes are equal.
//   I5   The final version of each key is at least as high as every acknowledged write.
//   I6   Every value that was read had been written to that key, with that version.
//   I7   A deleted value is not in the final contents. A node that has acknowledged the deletion does not
//        return the value either.
//   I8   A read is not older than any acknowledged write that its session covers.
//   I9   At one node, a key's version never decreases between an answer and a later request. For a client,
//        this holds across nodes as far as its session covers the version.
//   I10  A request id takes effect at most once at a node, and its replays are equal.
//   I11  A used request id never takes effect with other items.
std::vector<Violation> Check(const History& history);

}  // namespace lamppost::history

#endif  // LAMPPOST_TESTS_HISTORY_CHECKS_H_
