// Sends the messages of gRPC and Protocol Buffers to the process's log, so that stderr has a single format.
#ifndef LAMPPOST_SERVICES_SERVER_MONITORING_LIBRARY_MESSAGES_H_
#define LAMPPOST_SERVICES_SERVER_MONITORING_LIBRARY_MESSAGES_H_

namespace lamppost {

// Any client can cause such messages as often as it likes and influence their text, for example with a
// request that is not valid UTF-8. So the log contains at most one message an hour from each line of the
// libraries' sources.
//
// Call it once, in main(), before either library is used. GRPC_VERBOSITY still selects gRPC's messages.
void SendLibraryMessagesToLog();

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_MONITORING_LIBRARY_MESSAGES_H_
