// The host on which `lamppost setup` or `lamppost restore` runs. Both need root and systemd.
#ifndef LAMPPOST_CLIENTS_CLI_HOST_REAL_HOST_H_
#define LAMPPOST_CLIENTS_CLI_HOST_REAL_HOST_H_

#include <memory>
#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "clients/cli/context/context.h"
#include "clients/cli/setup/host.h"
#include "services/security/secret.h"

namespace lamppost::cli {

// Locks out any other `setup` or `restore` on this host for as long as the result exists. The error says what
// this host or user lacks. The context must outlive the result.
absl::StatusOr<std::unique_ptr<SetupHost>> OpenRealHost(Context* context);

// Takes all steps before the commands. Returns the folder with the node's former data, or an empty string.
// REQUIRES: OpenRealHost has succeeded.
absl::StatusOr<std::string> Install(const HostChanges& changes, const security::Secret& secret);
// Runs the commands, and waits until the server answers. The error names its log.
absl::Status StartUnits(const HostChanges& changes);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_HOST_REAL_HOST_H_
