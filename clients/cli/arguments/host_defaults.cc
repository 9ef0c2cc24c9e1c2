#include "clients/cli/arguments/host_defaults.h"

#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstdlib>
#include <filesystem>
#include <system_error>

#include "clients/cli/io/files.h"
#include "clients/cli/setup/settings.h"

namespace lamppost::cli {
namespace {

std::vector<Address> PeersOfNodeAt(int port, const std::filesystem::path& folder) {
  std::error_code error;
  for (const std::filesystem::path& path : std::filesystem::directory_iterator(folder, error)) {
    if (!path.filename().string().starts_with("kv-") || path.extension() != ".env") continue;
    Settings settings = ParseSettings(ReadFile(path).value_or(""));
    if (settings[kPortSetting] == std::to_string(port))
      return ParseAddresses(settings[kPeersSetting]).value_or(std::vector<Address>());
  }
  return {};
}

}  // namespace

HostDefaults ReadHostDefaults(const std::string& path) {
  if (access(path.c_str(), R_OK) != 0 && errno == EACCES) return {{}, "", "", "", {}, /*needs_root=*/true};
  Settings settings = ParseSettings(ReadFile(path).value_or(""));
  const auto if_readable = [](const std::string& file) {
    return access(file.c_str(), R_OK) == 0 ? file : "";
  };
  HostDefaults defaults = {ParseAddresses(settings["LAMPPOST_NODE"]).value_or(std::vector<Address>()),
                           if_readable(settings["LAMPPOST_TLS_CA"]),
                           if_readable(settings["LAMPPOST_TOKEN_FILE"])};
  if (defaults.nodes.empty()) return defaults;
  const std::filesystem::path folder = std::filesystem::path(path).parent_path();
  if (defaults.authorities.empty() || defaults.token_file.empty())
    defaults.secret_file = if_readable(folder / std::filesystem::path(kSecretPath).filename());
  defaults.peers = PeersOfNodeAt(defaults.nodes[0].port, folder);
  return defaults;
}

void ApplyHostDefaults(const HostDefaults& defaults, NodeChoice choice, std::vector<Address>* nodes,
                       SecurityArguments* security) {
  if (defaults.nodes.empty()) return;
  if (choice == NodeChoice::kDefault) *nodes = defaults.nodes;
  const char* const token = std::getenv("LAMPPOST_TOKEN");
  const bool has_identity = !security->files.certificate.empty() || !security->token_file.empty() ||
                            (token != nullptr && *token != '\0');
  const bool is_https =
      std::ranges::all_of(*nodes, [](const Address& node) { return node.scheme == AddressScheme::kHttps; });
  if (!is_https || !security->files.authorities.empty()) return;
  if (has_identity && choice == NodeChoice::kNamed) return;
  security->secret_file = defaults.secret_file;
  if (defaults.authorities.empty() || !defaults.secret_file.empty()) return;
  security->files.authorities = defaults.authorities;
  if (!has_identity) security->token_file = defaults.token_file;
}

}  // namespace lamppost::cli
