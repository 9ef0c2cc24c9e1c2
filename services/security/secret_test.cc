#include "services/security/secret.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <algorithm>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "services/security/certificate.h"

namespace lamppost::security {
namespace {

using ::testing::HasSubstr;

// The bytes 0 to 31. The expected results below come from a computation without OpenSSL's HKDF and curves.
constexpr char kKnownSecret[] = "lps_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh_rZXHj";

Secret NewSecret() {
  return Secret::Make().value();
}

std::string ErrorOfSecrets(absl::string_view text) {
  return std::string(ParseSecrets(text).status().message());
}

// Whether a server with the secrets `trusted` accepts a node that has the secrets `issuing`.
bool Accepts(const Secrets& trusted, const Secrets& issuing, absl::Time now = absl::Now()) {
  const CertificateRequest request = {{Identity::Kind::kNode, "A"}, {}, {now, now + absl::Hours(1)}};
  const Authorities authorities = Authorities::Parse(AuthoritiesOf(trusted).value()).value();
  return authorities.Verify(IssueCertificate(issuing, request).value(), now).ok();
}

TEST(SecretTest, DerivesTheSameInEveryRelease) {
  const Secret secret = Secret::Parse(kKnownSecret).value();
  EXPECT_EQ(secret.Text(), kKnownSecret);
  EXPECT_EQ(secret.AdminToken(), "lpt_L9vM5SdUtGWHokWPMGdGJ7PZY_TaXzDXj4ahW8SfyGw");
  EXPECT_EQ(
      secret.ForWitness().Text(),
      "lpw_shgn5uAZKTfVnb5cdSzq6d27z5TbajjWIaWKUbvEs28DlPgZYlphYeekpRjzi7MwgatLWMVZgjwQC3jlW3vGfQjLEXSk");
  const auto authority = ParseCertificates(AuthoritiesOf({secret}).value());
  char name[100];
  EXPECT_STREQ(X509_NAME_oneline(X509_get_subject_name((*authority)[0].get()), name, sizeof(name)),
               "/CN=Lamppost authority d1bc36bf07a9d7d9");
}

TEST(SecretTest, RefusesAPasswordAndEachTypingError) {
  EXPECT_THAT(ErrorOfSecrets("correct horse battery staple"), HasSubstr("lamppost secret new"));
  EXPECT_THAT(ErrorOfSecrets("hunter2"), ::testing::Not(HasSubstr("hunter2")));
  EXPECT_THAT(ErrorOfSecrets("lps_" + std::string(48, 'A')), HasSubstr("has a typo"));
  const Secret secret = Secret::Parse(kKnownSecret).value();
  for (const std::string& text : {secret.Text(), secret.ForWitness().Text()}) {
    EXPECT_TRUE(Secret::Parse(text).ok());
    for (size_t i = 0; i < text.size(); ++i) {
      std::string typo = text;
      typo[i] = text[i] == 's' ? 'w' : 's';
      EXPECT_FALSE(Secret::Parse(typo).ok()) << typo;
      EXPECT_FALSE(Secret::Parse(text.substr(0, i)).ok()) << i;
    }
  }
}

TEST(SecretTest, ParsesAFileWithSeveralLines) {
  const Secret a = NewSecret(), b = NewSecret();
  EXPECT_EQ(ParseSecrets(absl::StrCat("# new\r\n", a.Text(), "\r\n\n ", b.Text(), "\n", a.Text())).value(),
            (Secrets{a, b}));
  EXPECT_THAT(ErrorOfSecrets("\n"), HasSubstr("contains no secret"));
  EXPECT_THAT(ErrorOfSecrets(a.Text() + "\n" + a.ForWitness().Text()), HasSubstr("line 2: the file mixes"));
  std::string many;
  for (size_t i = 0; i <= kClusterSecretsMax; ++i) many += NewSecret().Text() + "\n";
  EXPECT_THAT(ErrorOfSecrets(many), HasSubstr("remove the old ones"));
}

TEST(SecretTest, ServersAcceptEachOtherIfTheyShareASecret) {
  const Secret a = NewSecret(), b = NewSecret(), c = NewSecret();
  const std::vector<Secrets> files = {{a}, {b}, {a, b}, {b, a}, {c, b, a}, {c}};
  for (const Secrets& one : files) {
    for (const Secrets& other : files) {
      const bool share = std::ranges::find_first_of(one, other) != one.end();
      SCOPED_TRACE(absl::StrCat("files ", &one - &files[0], " and ", &other - &files[0]));
      EXPECT_EQ(Accepts(one, other), share);
      EXPECT_EQ(Accepts(ForWitness(one), other), share);
      EXPECT_FALSE(Accepts(one, ForWitness(other)));
    }
  }
}

TEST(SecretTest, NothingThatAServerHasShownHelpsARemovedSecret) {
  const Secret stolen = NewSecret(), current = NewSecret();
  const absl::Time now = absl::Now();
  const CertificateRequest request = {{Identity::Kind::kNode, "A"}, {}, {now, now + absl::Hours(1)}};
  const Authorities authorities = Authorities::Parse(AuthoritiesOf({current}).value()).value();
  const std::string forged = IssueCertificate({stolen}, request).value();
  for (const Secrets& file : {Secrets{stolen, current}, Secrets{current, stolen}}) {
    const std::string shown = IssueCertificate(file, request).value();
    EXPECT_TRUE(authorities.Verify(shown, now).ok());
    EXPECT_FALSE(authorities.Verify(forged + shown, now).ok());
  }
}

TEST(SecretTest, ACopyMustHaveTheIdentityOfTheFirstCertificate) {
  const Secret secret = NewSecret();
  const absl::Time now = absl::Now();
  const std::string own =
      IssueCertificate({secret}, {{Identity::Kind::kNode, "A"}, {}, {now, now + absl::Hours(1)}}).value();
  const KeyPtr key = ParseKey(own);
  const Authorities authorities = Authorities::Parse(AuthoritiesOf({secret}).value()).value();
  EXPECT_FALSE(authorities.Verify(CertifyAuthority(key.get(), key.get()).value() + own, now).ok());
}

TEST(SecretTest, TheAuthorityNeverExpires) {
  const Secret a = NewSecret(), b = NewSecret();
  for (const int64_t year : {1971, 9000})
    EXPECT_TRUE(Accepts({a}, {b, a}, absl::FromCivil(absl::CivilYear(year), absl::UTCTimeZone()))) << year;
}

}  // namespace
}  // namespace lamppost::security
