// The commands that make backups and recover data. Each prints its result and returns its exit code.
#ifndef LAMPPOST_CLIENTS_CLI_RECOVERY_COMMANDS_H_
#define LAMPPOST_CLIENTS_CLI_RECOVERY_COMMANDS_H_

namespace lamppost::cli {

class Context;

int RunSnapshot(Context* context);
int RunRescue(Context* context);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_RECOVERY_COMMANDS_H_
