// The options for TLS and tokens, which all commands share.
#ifndef LAMPPOST_CLIENTS_CLI_SECURITY_ARGUMENTS_H_
#define LAMPPOST_CLIENTS_CLI_SECURITY_ARGUMENTS_H_

#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "services/common/address.h"
#include "services/security/tls.h"

namespace CLI {
class App;
}

namespace lamppost::cli {

// How to connect to servers: TLS or plain text, and the caller's credentials.
struct SecurityArguments {
  Transport transport = Transport::kPlainText;
  security::TlsFiles files;
  std::string token_file;
  std::string token;  // Only from LAMPPOST_TOKEN, because other users can see a command line.
  // Only from HostDefaults. Gives the authority, and the admin token unless the caller has an identity.
  std::string secret_file;
};

// Adds --tls-ca, --tls-cert, --tls-key and --token-file. `arguments` must outlive the app.
void AddSecurityOptions(CLI::App* app, SecurityArguments* arguments);

// Selects TLS or plain text for these addresses, and reads LAMPPOST_TOKEN. INVALID_ARGUMENT if the arguments
// require both, or if --tls-cert or --tls-key is given alone.
absl::Status CheckSecurity(const std::vector<Address>& addresses, SecurityArguments* arguments);

// Returns the token from --token-file or LAMPPOST_TOKEN, or an empty string if there is none.
// INVALID_ARGUMENT if the token is malformed; the message does not contain it.
absl::StatusOr<std::string> ReadToken(const SecurityArguments& arguments);

// Returns the command-line options that make another command connect with the same security settings.
std::vector<std::string> SecurityWords(const SecurityArguments& arguments);

// Arguments of the secret commands.
struct SecretArguments {
  enum class Action { kNew, kWitness, kToken, kAuthority, kUser };

  Action action = Action::kNew;
  std::string file;  // The secret file; for kUser, the access file.
  std::string user;  // For kUser, like the next member.
  std::string roles;
};

// Adds the commands. `arguments` must outlive the app.
void AddSecretVerbs(CLI::App* app, SecretArguments* arguments);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_SECURITY_ARGUMENTS_H_
