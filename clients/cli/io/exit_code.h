// The exit codes of the command, as documented in docs/reference/cli.md.
#ifndef LAMPPOST_CLIENTS_CLI_IO_EXIT_CODE_H_
#define LAMPPOST_CLIENTS_CLI_IO_EXIT_CODE_H_

namespace lamppost::cli {

enum ExitCode : int {
  kExitDone = 0,
  kExitKeyNotFound = 1,
  kExitUsage = 2,
  kExitFailed = 3,           // The call had no effect.
  kExitUnknown = 4,          // A write or call may have taken effect, or is on fewer members than requested.
  kExitFunctionFailed = 5,   // The function has failed.
  kExitConditionFailed = 6,  // The condition of a write does not hold, so the write had no effect.
  kExitCopyDiffers = 7,      // An import or export has listed keys or features that will not work the same.
  kExitUnsafe = 8,           // The nodes serve, but are not safe.
  kExitNotServed = 9,        // The nodes do not serve.
  kExitNeedsAttention = 10,  // The nodes serve, but their settings differ, or a backup is late.
  kExitResultUnavailable = 11,  // A write has taken effect, but its result is unavailable.
  kExitLockNotAcquired = 75,    // The lock has another holder, so its command has not run.
  kExitLockLost = 76,           // The lock was lost before its release.
};

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_IO_EXIT_CODE_H_
