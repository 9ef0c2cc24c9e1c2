// The format of golden scripts. A file consists of blocks separated by empty lines. A block contains
// commands, a line of four dashes, and the output of the commands. Lines that begin with # are comments.
#ifndef LAMPPOST_SERVICES_KV_CORE_TESTING_BLOCKS_H_
#define LAMPPOST_SERVICES_KV_CORE_TESTING_BLOCKS_H_

#include <string>

#include "absl/functional/function_ref.h"
#include "absl/status/statusor.h"

namespace lamppost::kv::testing {

// Passes each command of the file to `run`, which returns the command's output. Returns the file with the
// actual output in place of the expected output. The output of a failed command is its error message.
std::string PlayBlocks(const std::string& text,
                       absl::FunctionRef<absl::StatusOr<std::string>(const std::string&)> run);

}  // namespace lamppost::kv::testing

#endif  // LAMPPOST_SERVICES_KV_CORE_TESTING_BLOCKS_H_
