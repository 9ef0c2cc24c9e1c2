// Manages a directory with a certificate authority and everything that it has issued:
//   ca.crt, ca.key          the authority
//   node-A.crt, node-A.key  a node; likewise for servers and users
//   user-alice.token        the token of a user
//   access                  the roles of all users
#ifndef LAMPPOST_CLIENTS_CLI_SECURITY_TLS_COMMAND_H_
#define LAMPPOST_CLIENTS_CLI_SECURITY_TLS_COMMAND_H_

#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "clients/cli/arguments/function_arguments.h"

namespace lamppost::cli {

// Creates the directory and the authority if they are missing, and the files of all subjects. Returns the
// paths of new files. Only the owner can read keys and tokens.
//
// Never overwrites files. If a subject already exists, returns ALREADY_EXISTS (TLS_FILE_EXISTS) and creates
// nothing.
absl::StatusOr<std::vector<std::string>> InitTlsDirectory(const std::string& directory,
                                                          const std::vector<TlsSubject>& subjects,
                                                          absl::Duration valid_for, absl::Time now);

// Appends a user with a new token to an access file, which may be missing, and returns the token.
// ALREADY_EXISTS (TLS_FILE_EXISTS) if the file lists that user. REQUIRES: the name and the roles are valid.
absl::StatusOr<std::string> AddUser(const std::string& access_file, const std::string& name,
                                    const std::string& roles);

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_SECURITY_TLS_COMMAND_H_
