#include "services/security/certificate.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>
#include <openssl/bio.h>
#include <openssl/evp.h>
#include <openssl/pem.h>
#include <openssl/ui.h>
#include <openssl/x509v3.h>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"

namespace lamppost::security {
namespace {

using ::testing::HasSubstr;

const absl::Time kIssued = absl::FromUnixSeconds(1'800'000'000);
const Validity kValidity = {kIssued - absl::Hours(1), kIssued + absl::Hours(24)};

KeyPair Authority() {
  return MakeAuthority("test", kValidity).value();
}

absl::StatusOr<KeyPair> Make(const KeyPair& authority, const std::string& uri,
                             const Validity& validity = kValidity) {
  return MakeCertificate(authority,
                         {ParseIdentityUri(uri).value(), {"localhost", "127.0.0.1", "::1"}, validity});
}

absl::StatusOr<Authorities::Verified> Verify(const KeyPair& authority, const KeyPair& pair,
                                             absl::Time now = kIssued) {
  return Authorities::Parse(authority.certificate)->Verify(pair.certificate, now);
}

TEST(IdentityTest, RoundTripsValidUrisAndRejectsInvalidUris) {
  for (const char* uri : {"lamppost://node/A", "lamppost://server/rpc-1", "lamppost://user/alice.b_c"}) {
    const auto identity = ParseIdentityUri(uri);
    ASSERT_TRUE(identity.ok()) << uri;
    EXPECT_EQ(identity->Uri(), uri);
  }
  const std::string long_name(65, 'a');
  for (const std::string& uri :
       {std::string("lamppost://node/"), std::string("lamppost://node/A/B"), std::string("lamppost://A"),
        std::string("https://node/A"), std::string("lamppost://node/A B"),
        absl::StrCat("lamppost://user/", long_name), std::string("lamppost://node/A\0B", 19)}) {
    EXPECT_EQ(ErrorReason(ParseIdentityUri(uri).status()), "BAD_IDENTITY") << uri;
  }
}

TEST(CertificateTest, IdentifiesItsOwner) {
  const KeyPair authority = Authority();
  const auto pair = Make(authority, "lamppost://node/A");
  ASSERT_TRUE(pair.ok()) << pair.status();
  const auto verified = Verify(authority, *pair);
  ASSERT_TRUE(verified.ok()) << verified.status();
  EXPECT_EQ(verified->identity, (Identity{Identity::Kind::kNode, "A"}));
  EXPECT_EQ(verified->not_after, kValidity.not_after);
}

TEST(CertificateTest, RejectsCertificatesOfAnotherAuthority) {
  const auto refused = Verify(Authority(), *Make(Authority(), "lamppost://node/A"));
  EXPECT_EQ(refused.status().code(), absl::StatusCode::kUnauthenticated);
  EXPECT_EQ(ErrorReason(refused.status()), "CERTIFICATE_REFUSED");
}

TEST(CertificateTest, RejectsASelfSignedCertificate) {
  const KeyPair authority = Authority();
  EXPECT_EQ(ErrorReason(Verify(authority, Authority()).status()), "CERTIFICATE_REFUSED");
}

TEST(CertificateTest, RejectsExpiredAndNotYetValidCertificates) {
  const KeyPair authority = Authority();
  const KeyPair pair =
      *Make(authority, "lamppost://user/u", {kIssued - absl::Minutes(2), kIssued - absl::Minutes(1)});
  EXPECT_THAT(std::string(Verify(authority, pair).status().message()), HasSubstr("expired"));
  EXPECT_TRUE(Verify(authority, pair, kIssued - absl::Seconds(90)).ok());
  EXPECT_THAT(std::string(Verify(authority, pair, kIssued - absl::Minutes(3)).status().message()),
              HasSubstr("not yet valid"));
}

TEST(CertificateTest, RejectsACertificateSignedByANode) {
  const KeyPair authority = Authority();
  const KeyPair node = *Make(authority, "lamppost://node/A");
  const auto forged = Make(node, "lamppost://node/B");
  ASSERT_TRUE(forged.ok());
  const KeyPair chain = {absl::StrCat(forged->certificate, node.certificate), forged->key};
  EXPECT_EQ(ErrorReason(Verify(authority, chain).status()), "CERTIFICATE_REFUSED");
}

TEST(CertificateTest, RejectsTheAuthorityCertificateAsACaller) {
  const KeyPair authority = Authority();
  EXPECT_EQ(ErrorReason(Verify(authority, authority).status()), "CERTIFICATE_REFUSED");
  const auto certificates = ParseCertificates(authority.certificate);
  EXPECT_EQ(ErrorReason(IdentityOf((*certificates)[0].get()).status()), "CERTIFICATE_WITHOUT_IDENTITY");
}

TEST(CertificateTest, RejectsMalformedCertificates) {
  const KeyPair authority = Authority();
  const KeyPair pair = *Make(authority, "lamppost://node/A");
  for (const std::string& text : {std::string(), std::string("x"), pair.key, pair.certificate.substr(0, 300),
                                  absl::StrCat(pair.certificate, pair.certificate.substr(0, 300))}) {
    EXPECT_EQ(ErrorReason(Authorities::Parse(text).status()), "BAD_CERTIFICATE") << text;
    EXPECT_EQ(ErrorReason(Verify(authority, {text, ""}).status()), "CERTIFICATE_REFUSED") << text;
  }
}

TEST(MakeCertificateTest, RejectsInvalidHostsAndAuthorities) {
  const KeyPair authority = Authority();
  const Identity identity = {Identity::Kind::kNode, "A"};
  EXPECT_EQ(ErrorReason(MakeCertificate(authority, {identity, {"a b"}, kValidity}).status()), "BAD_ADDRESS");
  // This host would add another name to the certificate.
  EXPECT_EQ(
      ErrorReason(MakeCertificate(authority, {identity, {"a,URI:lamppost://user/root"}, kValidity}).status()),
      "BAD_ADDRESS");
  EXPECT_EQ(
      ErrorReason(
          MakeCertificate({authority.certificate, Authority().key}, {identity, {}, kValidity}).status()),
      "BAD_CERTIFICATE");
  EXPECT_EQ(ErrorReason(MakeCertificate({"", ""}, {identity, {}, kValidity}).status()), "BAD_CERTIFICATE");
}

TEST(CertificateTest, RejectsAChainThatIsTooLong) {
  const KeyPair authority = Authority();
  const KeyPair node = *Make(authority, "lamppost://node/A");
  std::string chain = node.certificate;
  for (int i = 1; i < 33; ++i) chain += authority.certificate;
  EXPECT_TRUE(Verify(authority, {chain, node.key}).ok());
  // Nothing after the limit is parsed, so it may be invalid.
  const auto longer =
      Verify(authority, {chain + authority.certificate + "-----BEGIN CERTIFICATE-----\n?", ""});
  EXPECT_EQ(ErrorReason(longer.status()), "CERTIFICATE_REFUSED");
  EXPECT_NE(longer.status().message().find("too many certificates"), std::string::npos) << longer.status();
}

TEST(MakeCertificateTest, RejectsAnEncryptedKeyWithoutAskingForItsPassword) {
  const KeyPair authority = Authority();
  const std::unique_ptr<BIO, Freer<BIO_free>> encrypted(BIO_new(BIO_s_mem()));
  ASSERT_EQ(PEM_write_bio_PKCS8PrivateKey(encrypted.get(), ParseKey(authority.key).get(), EVP_aes_128_cbc(),
                                          "password", 8, nullptr, nullptr),
            1);
  std::string key(10'000, '\0');
  key.resize(static_cast<size_t>(BIO_read(encrypted.get(), &key[0], static_cast<int>(key.size()))));
  static bool has_asked = false;
  const UI_METHOD* const before = UI_get_default_method();
  UI_METHOD* const terminal = UI_create_method("terminal");
  UI_method_set_reader(terminal, [](UI*, UI_STRING*) {
    has_asked = true;
    return 0;
  });
  UI_set_default_method(terminal);
  const auto made =
      MakeCertificate({authority.certificate, key}, {{Identity::Kind::kNode, "A"}, {}, kValidity});
  UI_set_default_method(before);
  UI_destroy_method(terminal);
  EXPECT_FALSE(has_asked);
  EXPECT_THAT(std::string(made.status().message()), HasSubstr("encrypted"));
}

}  // namespace
}  // namespace lamppost::security
