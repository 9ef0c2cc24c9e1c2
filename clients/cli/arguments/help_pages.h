// Helps users to find their command: topics and examples for the help, and synonyms for error messages.
#ifndef LAMPPOST_CLIENTS_CLI_HELP_PAGES_H_
#define LAMPPOST_CLIENTS_CLI_HELP_PAGES_H_

#include <vector>

#include "services/common/usage_error.h"

namespace CLI {
class App;
}

namespace lamppost::cli {

// Groups the commands and options of the program by topic, and adds examples to the descriptions.
// REQUIRES: `app` has all commands.
void AddTopicsAndExamples(CLI::App* app);

// Returns the command names that users know from etcdctl, redis-cli and kubectl.
const std::vector<CommandSynonyms>& Synonyms();

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_HELP_PAGES_H_
