// The files that `lamppost setup` writes, and that the systemd units and root's `lamppost` read.
#ifndef LAMPPOST_CLIENTS_CLI_SETUP_SETTINGS_H_
#define LAMPPOST_CLIENTS_CLI_SETUP_SETTINGS_H_

#include <map>
#include <string>

#include "absl/strings/string_view.h"

namespace lamppost::cli {

inline constexpr char kSettingsFolder[] = "/etc/lamppost";
inline constexpr char kSecretPath[] = "/etc/lamppost/secret";
inline constexpr char kAccessPath[] = "/etc/lamppost/access";
// Names the node of this host, its authority and its admin token.
inline constexpr char kClientSettingsPath[] = "/etc/lamppost/client.env";

using Settings = std::map<std::string, std::string>;

// Parses the lines NAME=VALUE of a file for systemd's EnvironmentFile=. A value may be in quotes, and the
// last line of a name counts. Ignores all other lines.
Settings ParseSettings(absl::string_view text);

// Returns the text with one line for this name, at its end. Keeps all other lines.
std::string WithSetting(absl::string_view text, absl::string_view name, absl::string_view value);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_SETUP_SETTINGS_H_
