// The commands on many keys. Each prints its result and returns its exit code.
#ifndef LAMPPOST_CLIENTS_CLI_BULK_COMMANDS_H_
#define LAMPPOST_CLIENTS_CLI_BULK_COMMANDS_H_

namespace lamppost::cli {

class Context;

int RunDeletePrefix(Context* context);
int RunDiskUsage(Context* context);
int RunLoad(Context* context);
int RunDump(Context* context);
int RunImport(Context* context);
int RunExport(Context* context);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_BULK_COMMANDS_H_
