// A function's manifest: a JSON file with its program and its properties.
//
//   {"command": ["./weather.py"], "description": "Tomorrow's weather.", "idempotent": true,
//    "params": {"type": "object", "properties": {"city": {"type": "string"}}}}
#ifndef LAMPPOST_SERVICES_RPC_FUNCTIONS_MANIFEST_H_
#define LAMPPOST_SERVICES_RPC_FUNCTIONS_MANIFEST_H_

#include <cstddef>
#include <memory>
#include <string>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/rpc/core/function.h"
#include "services/rpc/core/schema.h"
#include "services/rpc/functions/launch_messages.h"
#include "services/rpc/functions/program_output.h"

namespace lamppost::rpc {

inline constexpr size_t kManifestBytesMax = 64 * 1024;

struct Manifest {
  enum class Mode { kProcess, kWorker };

  FunctionSpec spec;
  Mode mode = Mode::kProcess;
  ResultFormat result = ResultFormat::kJson;
  std::shared_ptr<const ParamsSchema> params;
  ProgramSpec program;  // The paths in the command are unresolved; see FindCommand.
};

// Returns the HOME of programs. In their working directory, a caller could name a file such as ".profile".
std::string HomeBeside(const std::string& work_directory);

// Parses the manifest of the function that `file` names, without its ".json". The program starts in
// `work_directory`, and gets HomeBeside it. INVALID_ARGUMENT (MANIFEST_INVALID): the message describes the
// error and its position.
absl::StatusOr<Manifest> ParseManifest(absl::string_view text, const std::string& file,
                                       const std::string& work_directory);

// Resolves a command. With a slash, it is relative to the directory; otherwise it is searched in the PATH of
// programs. NOT_FOUND or FAILED_PRECONDITION (COMMAND_UNUSABLE): it does not exist or is not executable.
absl::StatusOr<std::string> FindCommand(const std::string& word, const std::string& directory);

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_FUNCTIONS_MANIFEST_H_
