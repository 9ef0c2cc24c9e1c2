// Keeps a server running while its log is not read, as with a full pipe, a stalled journal or a stopped
// terminal.
//
// The relay replaces stderr with a pipe of its own, so it also covers failed assertions and libraries. One
// thread moves the lines from that pipe into a queue, and never waits for the log. A second thread writes
// them to the original stderr. A full queue drops its oldest lines, and a warning with their number takes
// their place.
//
// At exit() and abort(), the process waits up to a second for the queued lines. If the process is killed,
// they are lost. So a regular file, which needs no reader, gets no relay.
#ifndef LAMPPOST_SERVICES_SERVER_MONITORING_LOG_RELAY_H_
#define LAMPPOST_SERVICES_SERVER_MONITORING_LOG_RELAY_H_

#include <cstdint>

#include "services/common/log.h"

namespace lamppost {

// Starts the relay for the rest of the process's life. It is global, like stderr. `format` applies to its
// warning. REQUIRES: this is the only call, no other thread runs yet, and the process does not fork later.
void StartLogRelay(LogFormat format);

// The number of lines that the relay has dropped or could not write. Thread-safe.
uint64_t DroppedLogLines();

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_MONITORING_LOG_RELAY_H_
