// The commands that draw a cluster. Each prints its result and returns its exit code.
#ifndef LAMPPOST_CLIENTS_CLI_VISUAL_COMMANDS_H_
#define LAMPPOST_CLIENTS_CLI_VISUAL_COMMANDS_H_

namespace lamppost::cli {

class Context;

int RunTrace(Context* context);
int RunScenario(Context* context);
int RunConsole(Context* context);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_VISUAL_COMMANDS_H_
