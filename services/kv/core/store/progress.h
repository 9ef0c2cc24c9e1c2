// Lets long work on the driver's thread report its progress, so that the heartbeats go on.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_PROGRESS_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_PROGRESS_H_

#include <cstddef>

#include "absl/functional/function_ref.h"

namespace lamppost::kv {

// Takes the steps for Table::NoteProgress. A step is about the work of comparing two keys.
using OnProgress = absl::FunctionRef<void(size_t steps)>;

// For work on other threads.
inline void IgnoreProgress(size_t /*steps*/) {}

// Returns the steps of reading, checking or writing a record of this size. A read may need the disk.
constexpr size_t StepsForARecord(size_t bytes) {
  return 64 + bytes / 256;
}

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_PROGRESS_H_
