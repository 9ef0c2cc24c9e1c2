// One continuous run of two nodes under load and faults, which looks for lost writes and for leaks.
//
// In each epoch, clients work at all nodes while links are cut and node B is killed or restarted.
// Then the clients pause, the nodes must converge, and every key of every node is compared with the model
// (model.h). Node A is never restarted, because a restart would hide a leak of memory. With a witness, C is
// the witness of A and B. It has no clients, and is killed and restarted, too.
//
// The nodes have small write buffers and a small block cache. With the default sizes, these would take most
// of the run to fill, and their cycles would hide the growth of everything else (growth.h).
#ifndef LAMPPOST_TESTS_INTEGRATION_CHAOS_LONG_LONG_RUN_H_
#define LAMPPOST_TESTS_INTEGRATION_CHAOS_LONG_LONG_RUN_H_

#include <cstdint>

#include "tests/integration/chaos/run.h"

namespace lamppost::chaos {

// A shorter run reports the growth of memory and disk but does not judge it. The nodes' tables of request ids
// take about half of this time to fill.
inline constexpr int kJudgedMinutesMin = 60;

struct LongRunOptions {
  int minutes = kJudgedMinutesMin;
  uint64_t seed = 1;
  bool has_witness = false;
};

// Prints a line for each fault and checkpoint, and a summary. Ends at the first checkpoint that fails. Call
// it once, while the process has a single thread.
RunResult RunLong(const LongRunOptions& options);

}  // namespace lamppost::chaos

#endif  // LAMPPOST_TESTS_INTEGRATION_CHAOS_LONG_LONG_RUN_H_
