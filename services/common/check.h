// Assertions that stay on in release builds. A node with broken state must stop before it writes or sends
// anything else.
//
// Assert only a guarantee of the program's own code: the `REQUIRES:` of a function, or an invariant.
// Requests, messages of peers and stored bytes can contain anything, so a problem with them is an error.
#ifndef LAMPPOST_SERVICES_COMMON_CHECK_H_
#define LAMPPOST_SERVICES_COMMON_CHECK_H_

#include "absl/base/internal/raw_logging.h"

// Aborts the process with the file, the line and the message if the condition is false.
#define LAMPPOST_CHECK(condition, message) ABSL_RAW_CHECK(condition, message)

#endif  // LAMPPOST_SERVICES_COMMON_CHECK_H_
