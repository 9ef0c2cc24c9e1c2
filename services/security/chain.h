// The certificates that the other end of one connection has presented, with the verdict on them.
//
// A chain is parsed once. It is verified once for each set of authorities, and so again after each reload.
// Further calls of the connection cost next to nothing, whether the verdict is good or bad.
//
// Copies share the verdict. Thread-safe.
#ifndef LAMPPOST_SERVICES_SECURITY_CHAIN_H_
#define LAMPPOST_SERVICES_SECURITY_CHAIN_H_

#include <openssl/ssl.h>

#include <memory>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "absl/time/time.h"
#include "services/security/certificate.h"

namespace lamppost::security {

class Chain {
 public:
  // A chain without certificates.
  Chain() = default;

  // presented_at: when the owner has proved that it has the key. A connection cannot present a renewed
  // certificate, so it outlives the expiry of its own.
  static Chain Of(SSL* connection, absl::Time presented_at);
  // The same for a PEM text, the owner's certificate first. Judge reports an invalid text.
  static Chain Parse(absl::string_view pem, absl::Time presented_at);

  bool empty() const { return state_ == nullptr; }
  // The reverse of Parse.
  std::string Pem() const;
  // Returns the owner. Errors as for Authorities::Verify. REQUIRES: not empty.
  absl::StatusOr<Identity> Judge(const Authorities& authorities, absl::Time now) const;

 private:
  struct State;

  Chain(std::vector<CertificatePtr> certificates, absl::Time presented_at);

  std::shared_ptr<State> state_;
};

}  // namespace lamppost::security

#endif  // LAMPPOST_SERVICES_SECURITY_CHAIN_H_
