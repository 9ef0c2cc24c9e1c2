#include "services/security/issuer.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>
#include <openssl/x509v3.h>

#include <filesystem>
#include <fstream>

#include "absl/time/clock.h"
#include "services/common/error.h"
#include "services/common/host.h"

namespace lamppost::security {
namespace {

class IssuerTest : public ::testing::Test {
 protected:
  IssuerTest() {
    files_.secret = directory_ + ".secret";
    files_.hosts = {"redis_1.example", "192.0.2.1"};
    SetIssuedPaths(directory_, &files_);
    WriteSecretFile(secret_.Text());
  }

  void WriteSecretFile(const std::string& text) const {
    std::ofstream(files_.secret + ".new") << text;
    std::filesystem::rename(files_.secret + ".new", files_.secret);
  }
  absl::StatusOr<std::unique_ptr<Issuer>> Open() const {
    return Issuer::Open(files_, {Identity::Kind::kNode, "A"}, now_);
  }
  // Whether a peer with this secret and this time accepts the certificate.
  bool IsAccepted(const Secret& secret, absl::Time now) const {
    const Authorities authorities = Authorities::Parse(AuthoritiesOf({secret}).value()).value();
    return authorities.Verify(ReadTextFile(files_.certificate).value(), now).ok();
  }

  const std::string directory_ = ::testing::TempDir() + "/" + RandomName();
  const std::string token_path_ = directory_ + "/tls/admin.token";
  const absl::Time now_ = absl::Now();
  const Secret secret_ = Secret::Make().value();
  TlsFiles files_;
};

TEST_F(IssuerTest, NamesTheHostsAndKeepsKeyAndTokenPrivate) {
  ASSERT_TRUE(Open().ok());
  const auto chain = ParseCertificates(ReadTextFile(files_.certificate).value());
  for (const char* name : {"localhost", "redis_1.example"})
    EXPECT_EQ(X509_check_host((*chain)[0].get(), name, 0, 0, nullptr), 1) << name;
  for (const char* address : {"127.0.0.1", "::1", "192.0.2.1"})
    EXPECT_EQ(X509_check_ip_asc((*chain)[0].get(), address, 0), 1) << address;
  EXPECT_EQ(ReadTextFile(token_path_).value(), secret_.AdminToken() + "\n");
  using std::filesystem::perms;
  for (const std::string& path : {directory_, token_path_, files_.key})
    EXPECT_EQ(std::filesystem::status(path).permissions() & ~perms::owner_all, perms::none) << path;
}

TEST_F(IssuerTest, RenewsDailyAndAfterAJumpInEitherDirection) {
  const auto issuer = Open().value();
  EXPECT_FALSE(issuer->Refresh(now_ + absl::Hours(23)));
  EXPECT_TRUE(issuer->Refresh(now_ + absl::Hours(25)));
  for (const absl::Time now : {now_ + absl::Hours(24 * 1000), now_ - absl::Hours(24 * 1000)}) {
    EXPECT_FALSE(IsAccepted(secret_, now));
    EXPECT_TRUE(issuer->Refresh(now));
    for (const int days : {-300, 0, 300}) EXPECT_TRUE(IsAccepted(secret_, now + absl::Hours(24) * days));
  }
}

TEST_F(IssuerTest, ANewSecretBringsANewKeyAndToken) {
  const auto issuer = Open().value();
  const KeyPtr before = ParseKey(ReadTextFile(files_.key).value());
  const Secret next = Secret::Make().value();
  WriteSecretFile(next.Text());
  EXPECT_TRUE(issuer->Refresh(now_));
  EXPECT_TRUE(IsAccepted(next, now_));
  EXPECT_FALSE(IsAccepted(secret_, now_));
  EXPECT_EQ(EVP_PKEY_eq(before.get(), ParseKey(ReadTextFile(files_.key).value()).get()), 0);
  EXPECT_EQ(ReadTextFile(token_path_).value(), next.AdminToken() + "\n");
}

TEST_F(IssuerTest, GoesOnRenewingWhileTheSecretFileIsUnusable) {
  const auto issuer = Open().value();
  absl::Time now = now_;
  for (const std::string& text : {std::string("password"), std::string(), secret_.ForWitness().Text()}) {
    WriteSecretFile(text);
    now += absl::Hours(24 * 400);
    EXPECT_TRUE(issuer->Refresh(now));
    EXPECT_TRUE(IsAccepted(secret_, now));
    EXPECT_FALSE(Open().ok());
  }
}

TEST_F(IssuerTest, WritesDeletedFilesAgain) {
  const auto issuer = Open().value();
  std::filesystem::remove_all(directory_);
  EXPECT_TRUE(issuer->Refresh(now_));
  EXPECT_TRUE(IsAccepted(secret_, now_));
}

TEST_F(IssuerTest, StartsWithTheFilesOfAnEarlierStartIfItCannotWrite) {
  ASSERT_TRUE(Open().ok());
  std::filesystem::create_directory(files_.authorities + ".new");
  const auto issuer = Open();
  ASSERT_TRUE(issuer.ok()) << issuer.status();
  std::filesystem::remove(files_.certificate);
  EXPECT_EQ(ErrorReason(Open().status()), "FILE_NOT_WRITTEN");
  std::filesystem::remove(files_.authorities + ".new");
  EXPECT_TRUE((*issuer)->Refresh(now_));
}

}  // namespace
}  // namespace lamppost::security
