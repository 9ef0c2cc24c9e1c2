// Runs the lamppost command within this process. Used by main() and by tests.
#ifndef LAMPPOST_CLIENTS_CLI_RUN_H_
#define LAMPPOST_CLIENTS_CLI_RUN_H_

#include <string>

#include "clients/cli/io/exit_code.h"
#include "clients/cli/io/text_output.h"

namespace lamppost::cli {

// Parses the arguments, runs the command and returns its exit code. Reads the environment variables of
// ParseArguments, and the defaults of this host from `host_settings_path` (host_defaults.h).
int Run(int argc, const char* const* argv, const Io& io, const std::string& host_settings_path = "");

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_RUN_H_
