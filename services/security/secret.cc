#include "services/security/secret.h"

#include <openssl/core_names.h>
#include <openssl/ec.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/kdf.h>
#include <openssl/obj_mac.h>
#include <openssl/param_build.h>
#include <openssl/pem.h>
#include <openssl/rand.h>
#include <openssl/sha.h>

#include <algorithm>

#include "absl/strings/ascii.h"
#include "absl/strings/escaping.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/security/certificate.h"
#include "services/security/tls.h"

namespace lamppost::security {
namespace {

constexpr absl::string_view kClusterPrefix = "lps_";
constexpr absl::string_view kWitnessPrefix = "lpw_";
constexpr size_t kSecretBytes = 32;
constexpr size_t kPointBytes = 33;  // A compressed point of P-256.
constexpr size_t kChecksumBytes = 4;

// The inputs "info" of HKDF. A change would separate servers of different releases.
constexpr absl::string_view kAuthorityLabel = "lamppost authority";
constexpr absl::string_view kWitnessLabel = "lamppost witness";
constexpr absl::string_view kAdminTokenLabel = "lamppost admin token";

using SecretNumberPtr = std::unique_ptr<BIGNUM, Freer<BN_clear_free>>;

unsigned char* BytesOf(std::string& text) {
  return reinterpret_cast<unsigned char*>(text.data());
}

// With valid inputs, OpenSSL's computations fail only for lack of memory. They are therefore assertions.
std::string Derive(std::string secret, absl::string_view label, size_t bytes) {
  const std::unique_ptr<EVP_KDF, Freer<EVP_KDF_free>> hkdf(EVP_KDF_fetch(nullptr, "HKDF", nullptr));
  LAMPPOST_CHECK(hkdf != nullptr, "OpenSSL has no HKDF");
  const std::unique_ptr<EVP_KDF_CTX, Freer<EVP_KDF_CTX_free>> context(EVP_KDF_CTX_new(hkdf.get()));
  char digest[] = "SHA256";
  std::string info(label);
  const OSSL_PARAM parameters[] = {
      OSSL_PARAM_construct_utf8_string(OSSL_KDF_PARAM_DIGEST, digest, 0),
      OSSL_PARAM_construct_octet_string(OSSL_KDF_PARAM_KEY, secret.data(), secret.size()),
      OSSL_PARAM_construct_octet_string(OSSL_KDF_PARAM_INFO, info.data(), info.size()),
      OSSL_PARAM_construct_end()};
  std::string derived(bytes, '\0');
  LAMPPOST_CHECK(EVP_KDF_derive(context.get(), BytesOf(derived), bytes, parameters) == 1,
                 "OpenSSL cannot derive a key");
  return derived;
}

// Returns a key of P-256, or null if `point` is not on that curve. number: the private key, or null.
KeyPtr ImportKey(const std::string& point, const BIGNUM* number) {
  const std::unique_ptr<OSSL_PARAM_BLD, Freer<OSSL_PARAM_BLD_free>> builder(OSSL_PARAM_BLD_new());
  OSSL_PARAM_BLD_push_utf8_string(builder.get(), OSSL_PKEY_PARAM_GROUP_NAME, SN_X9_62_prime256v1, 0);
  // Many clients accept only uncompressed points in certificates.
  OSSL_PARAM_BLD_push_utf8_string(builder.get(), OSSL_PKEY_PARAM_EC_POINT_CONVERSION_FORMAT,
                                  OSSL_PKEY_EC_POINT_CONVERSION_FORMAT_UNCOMPRESSED, 0);
  OSSL_PARAM_BLD_push_octet_string(builder.get(), OSSL_PKEY_PARAM_PUB_KEY, point.data(), point.size());
  if (number != nullptr) OSSL_PARAM_BLD_push_BN(builder.get(), OSSL_PKEY_PARAM_PRIV_KEY, number);
  const std::unique_ptr<OSSL_PARAM, Freer<OSSL_PARAM_free>> parameters(
      OSSL_PARAM_BLD_to_param(builder.get()));
  const std::unique_ptr<EVP_PKEY_CTX, Freer<EVP_PKEY_CTX_free>> context(
      EVP_PKEY_CTX_new_from_name(nullptr, "EC", nullptr));
  EVP_PKEY* key = nullptr;
  const int parts = number == nullptr ? EVP_PKEY_PUBLIC_KEY : EVP_PKEY_KEYPAIR;
  if (EVP_PKEY_fromdata_init(context.get()) != 1 ||
      EVP_PKEY_fromdata(context.get(), &key, parts, parameters.get()) != 1) {
    ERR_clear_error();
    return nullptr;
  }
  return KeyPtr(key);
}

std::string Checksum(absl::string_view prefix, absl::string_view payload) {
  std::string input = absl::StrCat(prefix, payload);
  std::string hash(SHA256_DIGEST_LENGTH, '\0');
  SHA256(BytesOf(input), input.size(), BytesOf(hash));
  return hash.substr(0, kChecksumBytes);
}

absl::Status BadSecret(absl::string_view why) {
  return InvalidInput(reasons::kTlsFileUnusable, why);
}

// Returns a copy of the certificate (PEM) with another issuer.
absl::StatusOr<std::string> SignCopy(const std::string& certificate, EVP_PKEY* signer) {
  const absl::StatusOr<std::string> authority = CertifyAuthority(signer, signer);
  if (!authority.ok()) return authority.status();
  const auto parsed = ParseCertificates(certificate + *authority);
  if (!parsed.ok()) return parsed.status();
  X509* const copy = parsed->front().get();
  X509_EXTENSION_free(X509_delete_ext(copy, X509_get_ext_by_NID(copy, NID_authority_key_identifier, -1)));
  const std::unique_ptr<BIO, Freer<BIO_free>> text(BIO_new(BIO_s_mem()));
  LAMPPOST_CHECK(X509_set_issuer_name(copy, X509_get_subject_name(parsed->back().get())) == 1 &&
                     X509_sign(copy, signer, EVP_sha256()) != 0 && PEM_write_bio_X509(text.get(), copy) == 1,
                 "OpenSSL cannot sign a certificate");
  char* pem = nullptr;
  const long bytes = BIO_get_mem_data(text.get(), &pem);
  return std::string(pem, static_cast<size_t>(bytes));
}

}  // namespace

// The keys that follow from a secret.
class SecretKeys {
 public:
  // Derives the private key as in FIPS 186-5, A.2.1: it is c mod (n - 1) + 1, where n is the order of the
  // curve, and c has at least 64 bits more than n.
  explicit SecretKeys(const Secret& secret) {
    constexpr int kSeedBytes = 48;
    std::string seed = Derive(secret.bytes_, kAuthorityLabel, kSeedBytes);
    const std::unique_ptr<EC_GROUP, Freer<EC_GROUP_free>> curve(
        EC_GROUP_new_by_curve_name(NID_X9_62_prime256v1));
    const std::unique_ptr<BN_CTX, Freer<BN_CTX_free>> scratch(BN_CTX_new());
    const std::unique_ptr<EC_POINT, Freer<EC_POINT_free>> point(EC_POINT_new(curve.get()));
    const SecretNumberPtr c(BN_bin2bn(BytesOf(seed), kSeedBytes, nullptr));
    const SecretNumberPtr modulus(BN_dup(EC_GROUP_get0_order(curve.get())));
    const SecretNumberPtr number(BN_new());
    BN_set_flags(c.get(), BN_FLG_CONSTTIME);
    BN_set_flags(number.get(), BN_FLG_CONSTTIME);
    LAMPPOST_CHECK(
        BN_sub_word(modulus.get(), 1) == 1 &&
            BN_nnmod(number.get(), c.get(), modulus.get(), scratch.get()) == 1 &&
            BN_add_word(number.get(), 1) == 1 &&
            EC_POINT_mul(curve.get(), point.get(), number.get(), nullptr, nullptr, scratch.get()) == 1 &&
            EC_POINT_point2oct(curve.get(), point.get(), POINT_CONVERSION_COMPRESSED, BytesOf(point_),
                               kPointBytes, scratch.get()) == kPointBytes,
        "OpenSSL cannot compute a public key");
    authority_ = ImportKey(point_, number.get());
    LAMPPOST_CHECK(authority_ != nullptr, "OpenSSL rejects a derived key");
    if (secret.is_for_witness()) cluster_ = ImportKey(secret.cluster_key_, nullptr);
  }

  EVP_PKEY* authority() const { return authority_.get(); }
  const std::string& authority_point() const { return point_; }
  // For a witness: the public key of its pair's authority. Otherwise null.
  EVP_PKEY* cluster() const { return cluster_.get(); }

 private:
  std::string point_ = std::string(kPointBytes, '\0');
  KeyPtr authority_;
  KeyPtr cluster_;
};

absl::StatusOr<Secret> Secret::Make() {
  std::string bytes(kSecretBytes, '\0');
  if (RAND_priv_bytes(BytesOf(bytes), kSecretBytes) != 1) {
    return MakeError(absl::StatusCode::kInternal, reasons::kNoRandomNumbers,
                     "the system provides no random numbers");
  }
  return Secret(std::move(bytes), "");
}

absl::StatusOr<Secret> Secret::Parse(absl::string_view line) {
  line = absl::StripAsciiWhitespace(line);
  const bool is_for_witness = absl::StartsWith(line, kWitnessPrefix);
  if (!is_for_witness && !absl::StartsWith(line, kClusterPrefix)) {
    return BadSecret(
        "this is not a secret, which begins with lps_ or lpw_; a password could be guessed, so create a "
        "secret "
        "with 'lamppost secret new'");
  }
  const size_t key_bytes = is_for_witness ? kPointBytes : 0;
  std::string bytes;
  if (absl::WebSafeBase64Unescape(line.substr(kClusterPrefix.size()), &bytes) &&
      bytes.size() == kSecretBytes + key_bytes + kChecksumBytes) {
    Secret secret(bytes.substr(0, kSecretBytes), bytes.substr(kSecretBytes, key_bytes));
    if (secret.Text() == line && (!is_for_witness || ImportKey(secret.cluster_key_, nullptr) != nullptr))
      return secret;
  }
  return BadSecret("the secret is incomplete or has a typo; copy it again");
}

std::string Secret::Text() const {
  const absl::string_view prefix = is_for_witness() ? kWitnessPrefix : kClusterPrefix;
  const std::string payload = bytes_ + cluster_key_;
  return absl::StrCat(prefix, absl::WebSafeBase64Escape(payload + Checksum(prefix, payload)));
}

Secret Secret::ForWitness() const {
  LAMPPOST_CHECK(!is_for_witness(), "a witness has no witness");
  return Secret(Derive(bytes_, kWitnessLabel, kSecretBytes), SecretKeys(*this).authority_point());
}

std::string Secret::AdminToken() const {
  return absl::StrCat("lpt_", absl::WebSafeBase64Escape(Derive(bytes_, kAdminTokenLabel, kSecretBytes)));
}

std::string Secret::Tag() const {
  constexpr size_t kTagCharacters = 5;
  static_assert(kTagCharacters * 6 <= kChecksumBytes * 8);
  const std::string text = Text();
  return text.substr(text.size() - kTagCharacters);
}

absl::StatusOr<Secrets> ParseSecrets(absl::string_view text) {
  Secrets secrets;
  int number = 0;
  for (absl::string_view line : absl::StrSplit(text, '\n')) {
    const auto error = [at = ++number](absl::string_view why) {
      return BadSecret(absl::StrCat("line ", at, ": ", why));
    };
    line = absl::StripAsciiWhitespace(line);
    if (line.empty() || line[0] == '#') continue;
    const absl::StatusOr<Secret> secret = Secret::Parse(line);
    if (!secret.ok()) return error(secret.status().message());
    if (!secrets.empty() && secret->is_for_witness() != secrets[0].is_for_witness())
      return error("the file mixes secrets of nodes (lps_) and of a witness (lpw_); keep only one kind");
    if (std::ranges::count(secrets, *secret) == 0) secrets.push_back(*secret);
    const size_t secrets_max = secret->is_for_witness() ? kWitnessSecretsMax : kClusterSecretsMax;
    if (secrets.size() > secrets_max)
      return error(absl::StrCat("the file has more than ", secrets_max, " secrets; remove the old ones"));
  }
  if (secrets.empty()) return BadSecret("the file contains no secret; create one with 'lamppost secret new'");
  return secrets;
}

absl::StatusOr<Secrets> ReadSecretFile(const std::string& path) {
  const absl::StatusOr<std::string> text = ReadTextFile(path);
  if (!text.ok()) return text.status();
  absl::StatusOr<Secrets> secrets = ParseSecrets(*text);
  if (!secrets.ok()) return BadSecret(absl::StrCat(path, ": ", secrets.status().message()));
  return secrets;
}

Secrets ForWitness(const Secrets& secrets) {
  Secrets derived;
  for (const Secret& secret : secrets) derived.push_back(secret.ForWitness());
  return derived;
}

// A witness lacks the private key of its pair's authority, so it signs that authority's certificate itself.
absl::StatusOr<std::string> AuthoritiesOf(const Secrets& secrets) {
  std::string pem;
  for (const Secret& secret : secrets) {
    const SecretKeys keys(secret);
    for (EVP_PKEY* const key : {keys.authority(), keys.cluster()}) {
      if (key == nullptr) continue;
      const absl::StatusOr<std::string> certificate = CertifyAuthority(key, keys.authority());
      if (!certificate.ok()) return certificate.status();
      pem += *certificate;
    }
  }
  return pem;
}

absl::StatusOr<std::string> IssueCertificate(const Secrets& secrets, const CertificateRequest& request) {
  const std::vector<SecretKeys> keys(secrets.begin(), secrets.end());
  EVP_PKEY* const issuer = keys.back().authority();
  const absl::StatusOr<std::string> authority = CertifyAuthority(issuer, issuer);
  if (!authority.ok()) return authority.status();
  absl::StatusOr<KeyPair> own = MakeCertificate({*authority, PemOfKey(issuer)}, request);
  if (!own.ok()) return own.status();
  std::string copies;
  for (size_t i = 0; i + 1 < keys.size(); ++i) {
    const absl::StatusOr<std::string> copy = SignCopy(own->certificate, keys[i].authority());
    if (!copy.ok()) return copy.status();
    copies += *copy;
  }
  return own->certificate + copies + own->key;
}

}  // namespace lamppost::security
