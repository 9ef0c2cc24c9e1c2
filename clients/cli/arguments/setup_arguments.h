// The arguments of the setup command.
#ifndef LAMPPOST_CLIENTS_CLI_ARGUMENTS_SETUP_ARGUMENTS_H_
#define LAMPPOST_CLIENTS_CLI_ARGUMENTS_SETUP_ARGUMENTS_H_

#include "clients/cli/setup/plan.h"
#include "clients/cli/setup/restore_plan.h"

namespace CLI {
class App;
}

namespace lamppost::cli {

// Adds the command. `request` must outlive the app.
void AddSetupVerb(CLI::App* app, SetupRequest* request);
void AddRestoreVerb(CLI::App* app, RestoreRequest* request);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_ARGUMENTS_SETUP_ARGUMENTS_H_
