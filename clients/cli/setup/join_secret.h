// The text that one `lamppost setup` prints, and that `lamppost setup --join` asks for at another host.
//
// For a witness, it is the witness's secret. A node also needs the users of the cluster, so its text has
// three parts, separated by dots: the cluster's secret, the access file in base64url, and a checksum of that
// file.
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
  std::string access = {};  // The content of the access file. Empty for a witness.
};

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_SETUP_JOIN_SECRET_H_
