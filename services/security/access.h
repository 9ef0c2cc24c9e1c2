// The users of a server with their roles and tokens, from the file of --access-file:
//
//   # name  roles            hash of the token; users without a token need a certificate
//   ops     admin
//   alice   read,write       sha256:fb0ff18772956ab05eab61b5a6c03c4ccb57676b91824de300fa4211dd5fb50b
//   jobs    read,call:add    sha256:… sha256:…
//
// Each line describes one user. A # begins a comment. Users who are not in the file have no access.
// A user can have two tokens, so that clients can move from one to the other without an outage.
#ifndef LAMPPOST_SERVICES_SECURITY_ACCESS_H_
#define LAMPPOST_SERVICES_SECURITY_ACCESS_H_

#include <array>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "absl/time/time.h"
#include "services/security/certificate.h"
#include "services/security/chain.h"

namespace lamppost::security {

// The right that a call requires. To run a function, the caller needs Roles::MayCall instead.
enum class Right {
  kRead,   // Read keys and the server's status.
  kWrite,  // Write keys.
  kAdmin,  // Manage members, conflicts, snapshots, traces and faults.
  kCalls,  // Use the function service. Included in the role read and in every call:METHOD.
};

class Roles {
 public:
  // Parses roles separated by commas, such as "read,write,call:add". The roles are read, write, admin,
  // call:METHOD and call:*. INVALID_ARGUMENT (BAD_ROLE): the message names the invalid role.
  static absl::StatusOr<Roles> Parse(absl::string_view text);
  // Returns roles with full access.
  static Roles All();

  // The role admin includes all rights. The role write does not include reading.
  bool May(Right right) const;
  bool MayCall(absl::string_view method) const;
  bool MayReadOutcomesOf(absl::string_view method) const { return May(Right::kRead) || MayCall(method); }
  // The reverse of Parse. Equal rights have equal texts.
  std::string Text() const;

 private:
  bool read_ = false;
  bool write_ = false;
  bool admin_ = false;
  std::set<std::string, std::less<>> methods_;  // "*": any method.
};

// Returns the role that includes the right: "read", "write", "admin" or "read or call:METHOD".
absl::string_view NameOf(Right right);

// Bearer tokens authenticate callers without a certificate. Servers store only the hashes. A token has 256
// random bits, so it cannot be guessed, and one round of SHA-256 suffices.

// Returns "lpt_" and 43 characters of base64url. INTERNAL if the system provides no random numbers.
absl::StatusOr<std::string> MakeToken();

class TokenHash {
 public:
  static TokenHash Of(absl::string_view token);
  // Parses "sha256:" and 64 hexadecimal digits. INVALID_ARGUMENT (BAD_TOKEN_HASH) otherwise.
  static absl::StatusOr<TokenHash> Parse(absl::string_view text);

  // The reverse of Parse.
  std::string Text() const;
  // Takes constant time.
  bool Equals(const TokenHash& other) const;

 private:
  std::array<uint8_t, 32> bytes_ = {};
};

inline constexpr size_t kUsersMax = 1000;
inline constexpr size_t kAccessFileBytesMax = size_t{1} << 20;

// The contents of an access file. Immutable and thread-safe.
class AccessList {
 public:
  struct User {
    std::string name;
    Roles roles;
    std::vector<TokenHash> tokens;  // At most two.

    // Returns the user's line of an access file, without a newline. Equal users have equal lines.
    std::string Text() const;
  };

  // INVALID_ARGUMENT (BAD_ACCESS_FILE): the message names the line and the error, and contains no token.
  static absl::StatusOr<AccessList> Parse(absl::string_view text);

  // Returns null if there is no such user. The result is valid as long as the list.
  const User* FindByName(absl::string_view name) const;
  // As FindByName. Always compares with the tokens of all users, so that the duration reveals nothing.
  const User* FindByToken(absl::string_view token) const;
  size_t size() const { return users_.size(); }
  const std::map<std::string, User, std::less<>>& users() const { return users_; }

 private:
  std::map<std::string, User, std::less<>> users_;
};

// The credentials of a call.
struct Credentials {
  Chain certificates;                // Of its connection.
  std::optional<std::string> token;  // Takes precedence over the certificates.
};

struct Caller {
  Identity identity;
  Roles roles;
};

// Identifies callers and determines their roles. Thread-safe.
class Policy {
 public:
  // Without a list of users, every valid user certificate gives full access. Without authorities, there are
  // only tokens. admin_tokens give full access as kAdminUser, whatever the list says.
  Policy(std::optional<Authorities> authorities, std::optional<AccessList> access,
         std::vector<TokenHash> admin_tokens = {})
      : authorities_(std::move(authorities)),
        access_(std::move(access)),
        admin_tokens_(std::move(admin_tokens)) {}

  // UNAUTHENTICATED: CREDENTIALS_MISSING, TOKEN_UNKNOWN or an error of Authorities::Verify. PERMISSION_DENIED
  // (USER_UNKNOWN): the certificate belongs to a user who is not in the list.
  absl::StatusOr<Caller> Identify(const Credentials& credentials, absl::Time now) const;
  // For the owner of a certificate that another node has verified. PERMISSION_DENIED (USER_UNKNOWN).
  absl::StatusOr<Roles> RolesOf(const Identity& identity) const;

  const std::optional<AccessList>& access() const { return access_; }

 private:
  absl::StatusOr<Caller> ByToken(absl::string_view token) const;

  const std::optional<Authorities> authorities_;
  const std::optional<AccessList> access_;
  const std::vector<TokenHash> admin_tokens_;
};

}  // namespace lamppost::security

#endif  // LAMPPOST_SERVICES_SECURITY_ACCESS_H_
