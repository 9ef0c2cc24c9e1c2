// The text that one `lamppost setup` prints, and that `lamppost setup --join` asks for at another host.
//
// It has three parts, separated by dots: the secret, the details in base64url, and a checksum of the details.
// The details are the other members of JoinSecret, separated by NUL.
#ifndef LAMPPOST_CLIENTS_CLI_SETUP_JOIN_SECRET_H_
#define LAMPPOST_CLIENTS_CLI_SETUP_JOIN_SECRET_H_

#include <string>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/security/secret.h"

namespace lamppost::cli {

struct JoinSecret {
  // The reverse of Text; ignores surrounding white space. INVALID_ARGUMENT if the text is incomplete or has a
  // typing error. The message does not contain it.
  static absl::StatusOr<JoinSecret> Parse(absl::string_view text);

  std::string Text() const;

  security::Secret secret;
  std::string command;  // Layout::Command of the printing host, which the joining host compares with its own.
  // These three are empty for a witness.
  std::string access = {};           // The content of the access file.
  std::string settings = {};         // The lines that the new node adds to its settings.
  std::string backup_settings = {};  // The content of backup.env.
};

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_SETUP_JOIN_SECRET_H_
