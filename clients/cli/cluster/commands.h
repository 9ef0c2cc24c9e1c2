// The commands that manage a cluster. Each prints its result and returns its exit code.
#ifndef LAMPPOST_CLIENTS_CLI_CLUSTER_COMMANDS_H_
#define LAMPPOST_CLIENTS_CLI_CLUSTER_COMMANDS_H_

namespace lamppost::cli {

class Context;

int RunHealth(Context* context);
int RunStatus(Context* context);
int RunMember(Context* context);
int RunHandOver(Context* context);
int RunFaultLink(Context* context);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_CLUSTER_COMMANDS_H_
