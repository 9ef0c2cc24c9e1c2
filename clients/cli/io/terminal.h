// Reads secrets from a terminal.
#ifndef LAMPPOST_CLIENTS_CLI_IO_TERMINAL_H_
#define LAMPPOST_CLIENTS_CLI_IO_TERMINAL_H_

#include <optional>
#include <ostream>
#include <string>

#include "absl/strings/string_view.h"

namespace lamppost::cli {

// Writes the prompt, and reads one line of any length from the terminal `fd`, which does not show it. The
// keys for erasing and interrupting work as usual. Returns nothing if the input ends first.
std::optional<std::string> ReadHiddenLine(int fd, absl::string_view prompt, std::ostream* out);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_IO_TERMINAL_H_
