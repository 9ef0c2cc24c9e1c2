// Runs the lamppost command within this process. Used by main() and by tests.
#ifndef LAMPPOST_CLIENTS_CLI_RUN_H_
#define LAMPPOST_CLIENTS_CLI_RUN_H_

#include "clients/cli/io/text_output.h"

namespace lamppost::cli {

class Context;

// Exit codes of the command, as documented in docs/cli.md.

enum ExitCode : int {
  kExitDone = 0,
  kExitKeyNotFound = 1,
  kExitUsage = 2,
  kExitFailed = 3,           // The call had no effect.
  kExitUnknown = 4,          // A write or call may have taken effect, or has fewer replicas than requested.
  kExitFunctionFailed = 5,   // The function has failed.
  kExitConditionFailed = 6,  // The condition of a write does not hold, so the write had no effect.
  kExitKeysLeftOut = 7,      // An import has copied all keys except those that it has listed.
};

// Parses the arguments, runs the command and returns its exit code. Reads the environment variables of
// ParseArguments.
int Run(int argc, const char* const* argv, const Io& io);

// The commands. Each prints its result to the context's streams and returns the exit code.

int RunPut(Context* context);
int RunDelete(Context* context);
int RunDeletePrefix(Context* context);
int RunIncrement(Context* context);
int RunExpire(Context* context);
int RunPersist(Context* context);
int RunTtl(Context* context);
int RunMapPut(Context* context);
int RunMapGet(Context* context);
int RunMapDelete(Context* context);
int RunMapIncrement(Context* context);
int RunSetAdd(Context* context);
int RunSetGet(Context* context);
int RunSetDelete(Context* context);
int RunWrite(Context* context);
int RunGet(Context* context);
int RunScan(Context* context);
int RunDiskUsage(Context* context);
int RunStatus(Context* context);
int RunLoad(Context* context);
int RunDump(Context* context);
int RunImport(Context* context);
int RunMember(Context* context);
int RunWatch(Context* context);
int RunCall(Context* context);
int RunFunctions(Context* context);
int RunCalls(Context* context);
int RunOutcome(Context* context);
int RunFaultRpc(Context* context);
int RunFaultLink(Context* context);
int RunSnapshot(Context* context);
int RunConflicts(Context* context);
int RunExplain(Context* context);
int RunTrace(Context* context);
int RunScenario(Context* context);
int RunConsole(Context* context);
int RunTls(Context* context);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_RUN_H_
