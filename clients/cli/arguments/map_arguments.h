// The arguments of the commands map and set.
#ifndef LAMPPOST_CLIENTS_CLI_MAP_ARGUMENTS_H_
#define LAMPPOST_CLIENTS_CLI_MAP_ARGUMENTS_H_

#include <string>
#include <vector>

#include "absl/status/status.h"

namespace CLI {
class App;
}

namespace lamppost::cli {

struct MapArguments {
  std::string field;  // For map incr.
  // For map put: fields and values, alternating. For the other commands: fields or members.
  std::vector<std::string> words;
};

// Adds both commands with their subcommands, each with KEY and the fields or members. The caller adds the
// number of `map incr` and the options. `key` and `arguments` must outlive the app.
void AddMapVerbs(CLI::App* app, std::string* key, MapArguments* arguments);

// INVALID_ARGUMENT unless each field of `map put` has a value.
absl::Status CheckMapPutArguments(const MapArguments& arguments);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_MAP_ARGUMENTS_H_
