// The commands that manage secrets and certificates. Each prints its result and returns its exit code.
#ifndef LAMPPOST_CLIENTS_CLI_SECURITY_COMMANDS_H_
#define LAMPPOST_CLIENTS_CLI_SECURITY_COMMANDS_H_

namespace lamppost::cli {

class Context;

int RunSecret(Context* context);
int RunTls(Context* context);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_SECURITY_COMMANDS_H_
