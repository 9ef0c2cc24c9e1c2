// The secret of a cluster or pair, from which its servers derive their authority and the token of their
// admin.
//
// | kind    | text                                                                              |
// |---------|-----------------------------------------------------------------------------------|
// | cluster | lps_ and base64url of 256 random bits and a checksum                              |
// | witness | lpw_ and base64url of 256 derived bits, the cluster's public key, and a checksum  |
//
// Everything is derived with HKDF-SHA256, so a witness's secret does not reveal the cluster's. No error
// message contains a secret.
#ifndef LAMPPOST_SERVICES_SECURITY_SECRET_H_
#define LAMPPOST_SERVICES_SECURITY_SECRET_H_

#include <cstddef>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"

namespace lamppost::security {

struct CertificateRequest;

// The user of Secret::AdminToken.
inline constexpr char kAdminUser[] = "ops";

// A server with a secret keeps these files for local tools in the folder kIssuedFolder of its runtime
// directory, or else of its data directory.
inline constexpr char kIssuedFolder[] = "tls";
inline constexpr char kAuthoritiesFile[] = "ca.crt";
inline constexpr char kAdminTokenFile[] = "admin.token";

// One line of a secret file. Immutable.
class Secret {
 public:
  // Creates the secret of a new cluster. INTERNAL if the system provides no random numbers.
  static absl::StatusOr<Secret> Make();
  // The reverse of Text; ignores surrounding white space. INVALID_ARGUMENT (TLS_FILE_UNUSABLE) for a password
  // or a typing error.
  static absl::StatusOr<Secret> Parse(absl::string_view line);

  std::string Text() const;
  bool is_for_witness() const { return !cluster_key_.empty(); }
  // Returns the secret for a witness of these nodes. REQUIRES: !is_for_witness().
  Secret ForWitness() const;
  // Returns the token that gives full access to the servers with this secret.
  std::string AdminToken() const;
  // Returns the last five characters of Text, by which a message can name a line of a secret file. They
  // belong to the checksum, so they reveal no more than a certificate does.
  std::string Tag() const;

  bool operator==(const Secret&) const = default;

 private:
  friend class SecretKeys;

  Secret(std::string bytes, std::string cluster_key)
      : bytes_(std::move(bytes)), cluster_key_(std::move(cluster_key)) {}

  std::string bytes_;
  std::string cluster_key_;  // For a witness: the public key of its pair's authority.
};

// The lines of a secret file: at least one, and all of one kind. All are trusted. A file has two lines while
// its secret is replaced, the new one first. A shared witness has lines for each pair.
using Secrets = std::vector<Secret>;

inline constexpr size_t kClusterSecretsMax = 4;
inline constexpr size_t kWitnessSecretsMax = 32;

// Skips empty lines, repeated lines, and lines that begin with #. Errors as for Secret::Parse; the message
// names the line.
absl::StatusOr<Secrets> ParseSecrets(absl::string_view text);
// The same for a file, where "-" is stdin. The message also names the path.
absl::StatusOr<Secrets> ReadSecretFile(const std::string& path);

// Returns the secrets of the witness, line by line. REQUIRES: they are a cluster's.
Secrets ForWitness(const Secrets& secrets);

// Returns the certificates (PEM) that a server with these secrets trusts, and that its clients need. For a
// witness, they include its pairs' authorities. They never expire. Two calls return different bytes, which
// are interchangeable. INTERNAL if OpenSSL fails.
absl::StatusOr<std::string> AuthoritiesOf(const Secrets& secrets);

// Returns a new certificate of the last secret's authority, a copy from each other authority, and the new
// key, as one PEM text. Ordinary TLS clients see only the first certificate. Authorities::Verify also accepts
// a copy, so two servers need only one common secret. Errors as for MakeCertificate.
//
// No authority signs another one. A saved copy of that signature would keep a secret valid after its removal.
absl::StatusOr<std::string> IssueCertificate(const Secrets& secrets, const CertificateRequest& request);

}  // namespace lamppost::security

#endif  // LAMPPOST_SERVICES_SECURITY_SECRET_H_
