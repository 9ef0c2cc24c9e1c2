// Runs other programs.
#ifndef LAMPPOST_CLIENTS_CLI_IO_PROGRAM_H_
#define LAMPPOST_CLIENTS_CLI_IO_PROGRAM_H_

#include <string>
#include <vector>

#include "absl/status/status.h"

namespace lamppost::cli {

// Finds the program in PATH, runs it with the streams of this process, and waits for its end.
// FAILED_PRECONDITION, with all words, unless it exits with 0.
absl::Status RunToItsEnd(std::vector<std::string> words);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_IO_PROGRAM_H_
