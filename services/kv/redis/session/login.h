// The user of one connection, and its rights. Not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SESSION_LOGIN_H_
#define LAMPPOST_SERVICES_KV_REDIS_SESSION_LOGIN_H_

#include <cstdint>
#include <optional>
#include <string>

#include "absl/strings/string_view.h"
#include "services/security/access.h"
#include "services/security/gate.h"

namespace lamppost::kv::redis {

class Login {
 public:
  // Without a gate, the client has full access. The gate must outlive this object. peer: the client's address
  // for the log. certificates: those of the client; may be empty.
  Login(security::Gate* gate, std::string peer, security::Chain certificates);

  // Follows changes of the users and the authorities. Returns false if the client has just lost its login
  // because its certificate is no longer accepted.
  bool Refresh();
  // Returns false, without any effect, if the token is not that of the user.
  bool Authenticate(absl::string_view user, const std::string& token);
  // Forgets the token. A certificate still counts.
  void Reset();

  // Whether the client has authenticated, or need not.
  bool IsKnown() const { return caller_.has_value(); }
  // Empty unless IsKnown.
  std::string user() const { return caller_ ? caller_->identity.name : ""; }
  int Rights() const;  // Of Command::kRights.
  bool MayWrite() const;
  // Returns the error for a command with this name and these Command::Flags, unless the client may run it.
  std::optional<std::string> MissingRight(absl::string_view name, int flags) const;

 private:
  absl::Status Identify();

  security::Gate* const gate_;
  const std::string peer_;
  security::Credentials credentials_;
  std::optional<security::Caller> caller_;
  uint64_t policy_number_ = 0;  // For which caller_ was determined.
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SESSION_LOGIN_H_
