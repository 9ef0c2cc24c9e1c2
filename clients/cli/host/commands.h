// The commands that set up or restore a node on this host. Each prints its result and returns its exit code.
#ifndef LAMPPOST_CLIENTS_CLI_HOST_COMMANDS_H_
#define LAMPPOST_CLIENTS_CLI_HOST_COMMANDS_H_

namespace lamppost::cli {

class Context;

int RunSetup(Context* context);
int RunRestore(Context* context);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_HOST_COMMANDS_H_
