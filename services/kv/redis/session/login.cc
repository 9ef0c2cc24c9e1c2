#include "services/kv/redis/session/login.h"

#include <utility>

#include "absl/strings/str_cat.h"
#include "services/kv/redis/commands/command.h"

namespace lamppost::kv::redis {

Login::Login(security::Gate* gate, std::string peer, security::Chain certificates)
    : gate_(gate), peer_(std::move(peer)) {
  credentials_.certificates = std::move(certificates);
  Reset();
}

// Returns the gate's error, if it rejects the credentials.
absl::Status Login::Identify() {
  if (gate_ == nullptr) {
    caller_ = {{security::Identity::Kind::kUser, "default"}, security::Roles::All()};
    return absl::OkStatus();
  }
  policy_number_ = gate_->policy_number();
  caller_.reset();
  if (!credentials_.token && credentials_.certificates.empty()) return absl::OkStatus();
  const absl::StatusOr<security::Caller> caller = gate_->Identify(credentials_, peer_);
  if (caller.ok()) caller_ = *caller;
  return caller.status();
}

bool Login::Refresh() {
  if (gate_ == nullptr || gate_->policy_number() == policy_number_) return true;
  const bool has_used_certificate = caller_ && !credentials_.token;
  return !absl::IsUnauthenticated(Identify()) || !has_used_certificate;
}

// A token names its user, so the client may also call itself "default", as clients without a user name do.
bool Login::Authenticate(absl::string_view user, const std::string& token) {
  if (gate_ == nullptr) return user == "default";
  const absl::StatusOr<security::Caller> caller = gate_->Identify({security::Chain(), token}, peer_);
  if (!caller.ok() || (user != "default" && user != caller->identity.name)) return false;
  credentials_.token = token;
  Identify().IgnoreError();
  return true;
}

void Login::Reset() {
  credentials_.token.reset();
  Identify().IgnoreError();
}

int Login::Rights() const {
  using security::Right;
  const auto has = [&](Right right, int flag) { return caller_ && caller_->roles.May(right) ? flag : 0; };
  return has(Right::kRead, Command::kReads) | has(Right::kWrite, Command::kWrites) |
         has(Right::kAdmin, Command::kAdministers);
}

bool Login::MayWrite() const {
  return caller_ && caller_->roles.May(security::Right::kWrite);
}

std::optional<std::string> Login::MissingRight(absl::string_view name, int flags) const {
  if ((flags & Command::kAnyUser) != 0) return std::nullopt;
  if (!caller_) return "NOAUTH Authentication required.";
  if ((flags & Command::kRights & ~Rights()) == 0) return std::nullopt;
  return absl::StrCat("NOPERM this user has no permissions to run the '", name, "' command");
}

}  // namespace lamppost::kv::redis
