// The rules for "-", which stands for standard input or output in place of a file.
#ifndef LAMPPOST_CLIENTS_CLI_ARGUMENTS_STREAM_ARGUMENTS_H_
#define LAMPPOST_CLIENTS_CLI_ARGUMENTS_STREAM_ARGUMENTS_H_

#include "absl/status/status.h"
#include "clients/cli/arguments/arguments.h"

namespace lamppost::cli {

// INVALID_ARGUMENT if "-" stands for a directory or a session, or if several arguments read standard input.
absl::Status CheckStreamArguments(const Arguments& arguments);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_ARGUMENTS_STREAM_ARGUMENTS_H_
