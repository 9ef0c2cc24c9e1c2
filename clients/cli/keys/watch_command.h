// Formats the events of a watch, and runs commands for them.
#ifndef LAMPPOST_CLIENTS_CLI_KEYS_WATCH_COMMAND_H_
#define LAMPPOST_CLIENTS_CLI_KEYS_WATCH_COMMAND_H_

#include <string>

#include "absl/status/status.h"
#include "clients/cli/arguments/arguments.h"
#include "clients/cli/io/text_output.h"
#include "lamppost/kv/v1/kv_service.pb.h"

namespace lamppost::cli {

// Returns "put" or "delete".
const char* EventName(const kv::v1::WatchEvent& event);
// Returns the event on one line, with its newline. JSON: {"event":…,"key":…,"value" or "data":…,"version":…}.
std::string FormatEvent(const kv::v1::WatchEvent& event, OutputFormat format, Colour colour);

// Runs `sh -c command` for an event and waits until it ends. The command finds the event in the environment
// variables LAMPPOST_EVENT (put or delete), LAMPPOST_KEY and LAMPPOST_VERSION, and the value on standard
// input. It writes to the output of this process. SIGINT and SIGTERM have their default effect on the
// command. ABORTED (COMMAND_FAILED) if the exit code is not 0, UNAVAILABLE (COMMAND_FAILED) if the command
// cannot be started.
absl::Status RunEventCommand(const std::string& command, const kv::v1::WatchEvent& event);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_KEYS_WATCH_COMMAND_H_
