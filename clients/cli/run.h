// Runs the lamppost command within this process. Used by main() and by tests.
#ifndef LAMPPOST_CLIENTS_CLI_RUN_H_
#define LAMPPOST_CLIENTS_CLI_RUN_H_

#include "clients/cli/arguments/host_defaults.h"
#include "clients/cli/io/exit_code.h"
#include "clients/cli/io/text_output.h"

namespace lamppost::cli {

// Parses the arguments, runs the command and returns its exit code. Reads the environment variables of
// ParseArguments.
int Run(int argc, const char* const* argv, const Io& io, const HostDefaults& defaults = {});

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_RUN_H_
