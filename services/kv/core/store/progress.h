// Lets long-running work on the driver's thread report its progress, so that the node keeps sending
// heartbeats.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_PROGRESS_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_PROGRESS_H_

#include <cstddef>

#include "absl/functional/function_ref.h"

namespace lamppost::kv {

// Receives the amount of work done, in the steps of Table::NoteProgress. A step is about one key comparison.
using OnProgress = absl::FunctionRef<void(size_t steps)>;

// An OnProgress for work on other threads, which does not delay heartbeats.
inline void IgnoreProgress(size_t /*steps*/) {}

// Returns the steps to report for reading, checking or writing a record of this size, including a possible
// disk read.
constexpr size_t StepsForARecord(size_t bytes) {
  return 64 + bytes / 256;
}

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_PROGRESS_H_
