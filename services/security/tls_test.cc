#include "services/security/tls.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>
#include <openssl/crypto.h>
#include <cstdlib>

#include <filesystem>
#include <fstream>

#include "absl/strings/str_cat.h"
#include "absl/synchronization/mutex.h"
#include "absl/time/clock.h"
#include "services/common/error.h"
#include "services/security/certificate.h"

namespace lamppost::security {
namespace {

// FileWatch reports a change again until the program has loaded it.
TEST(FileWatchTest, RetriesAChangeThatCouldNotBeLoaded) {
  const std::string path = absl::StrCat(::testing::TempDir(), "/watched");
  std::ofstream(path) << "before";
  const std::vector<FileWatch::FileState> known = FileWatch::ReadStates({path});
  std::ofstream(path) << "after, and longer";
  absl::Mutex mutex;
  int reports = 0;
  int checks = 0;
  FileWatch watch({path}, known,
                  {[&] {
                     absl::MutexLock lock(&mutex);
                     return ++reports == 2;
                   },
                   [&] {
                     absl::MutexLock lock(&mutex);
                     ++checks;
                   }});
  absl::MutexLock lock(&mutex);
  const auto enough = [&] { return checks >= 3; };
  ASSERT_TRUE(mutex.AwaitWithTimeout(absl::Condition(&enough), absl::Seconds(60)));
  EXPECT_EQ(reports, 2) << "a loaded change must not be reported again";
}

TEST(FileWatchTest, DetectsAChangeOfPermissions) {
  const std::string path = absl::StrCat(::testing::TempDir(), "/mode");
  std::ofstream(path) << "text";
  std::filesystem::permissions(path, std::filesystem::perms::owner_read);
  const std::vector<FileWatch::FileState> before = FileWatch::ReadStates({path});
  EXPECT_EQ(FileWatch::ReadStates({path}), before);
  // The time of a file's last change advances in steps of some milliseconds.
  const absl::Time until = absl::Now() + absl::Seconds(20);
  while (FileWatch::ReadStates({path}) == before && absl::Now() < until)
    std::filesystem::permissions(path, std::filesystem::perms::owner_all);
  EXPECT_NE(FileWatch::ReadStates({path}), before);
}

// Kubernetes updates the files of a Secret in this way.
TEST(FileWatchTest, DetectsASwappedLinkOnThePath) {
  const std::filesystem::path volume = absl::StrCat(::testing::TempDir(), "/volume");
  for (const char* version : {"..1", "..2"}) {
    std::filesystem::create_directories(volume / version);
    std::ofstream(volume / version / "access") << version;
  }
  std::filesystem::create_directory_symlink("..1", volume / "..data");
  std::filesystem::create_symlink("..data/access", volume / "access");
  const std::vector<std::string> paths = {volume / "access"};
  const std::vector<FileWatch::FileState> before = FileWatch::ReadStates(paths);
  std::filesystem::create_directory_symlink("..2", volume / "..new");
  std::filesystem::rename(volume / "..new", volume / "..data");
  EXPECT_NE(FileWatch::ReadStates(paths), before);
}

using ::testing::HasSubstr;
using ::testing::Not;

const absl::Time kLoadedAt = absl::FromUnixSeconds(1'800'000'000);
const Validity kFilesValid = {kLoadedAt - absl::Hours(1), kLoadedAt + absl::Hours(24)};

class TlsFilesTest : public ::testing::Test {
 protected:
  std::string Write(const std::string& name, const std::string& text) {
    const std::string path =
        absl::StrCat(::testing::TempDir(), "/",
                     ::testing::UnitTest::GetInstance()->current_test_info()->name(), "-", name);
    std::ofstream(path) << text;
    return path;
  }
  KeyPair Pair(const std::string& uri) {
    return MakeCertificate(authority_, {ParseIdentityUri(uri).value(), {}, kFilesValid}).value();
  }

  const KeyPair authority_ = MakeAuthority("test", kFilesValid).value();
  const KeyPair node_ = Pair("lamppost://node/A");
  TlsFiles files_ = {};

  void SetUp() override {
    files_ = {Write("crt", node_.certificate), Write("key", node_.key), Write("ca", authority_.certificate),
              Write("access", "ops admin\n")};
  }
  void ExpectUnusable(const std::string& path, const std::string& why) {
    const absl::Status status = ReadServerFiles(files_).status();
    EXPECT_EQ(ErrorReason(status), "TLS_FILE_UNUSABLE");
    EXPECT_THAT(std::string(status.message()), HasSubstr(path));
    EXPECT_THAT(std::string(status.message()), HasSubstr(why));
  }
};

TEST_F(TlsFilesTest, LoadsTheFilesOfAServer) {
  const auto material = ReadServerFiles(files_);
  ASSERT_TRUE(material.ok()) << material.status();
  EXPECT_EQ(material->identity->Text(), "node A");
  EXPECT_EQ(material->not_after, kFilesValid.not_after);
  const auto ops = material->policy->Identify(
      {Chain::Parse(Pair("lamppost://user/ops").certificate, kLoadedAt), {}}, kLoadedAt);
  EXPECT_TRUE(ops.ok()) << ops.status();
  const auto bob = material->policy->Identify(
      {Chain::Parse(Pair("lamppost://user/bob").certificate, kLoadedAt), {}}, kLoadedAt);
  EXPECT_EQ(ErrorReason(bob.status()), "USER_UNKNOWN");
}

TEST_F(TlsFilesTest, ReportsTheUnusableFileAndTheReason) {
  const TlsFiles good = files_;
  files_.certificate = "/nowhere/node.crt";
  ExpectUnusable("/nowhere/node.crt", "No such file");
  files_ = good;
  files_.key = Write("other", Pair("lamppost://node/A").key);
  ExpectUnusable(files_.key, "the key does not belong to");
  files_ = good;
  files_.key = good.certificate;
  ExpectUnusable(files_.key, "no readable private key");
  files_ = good;
  files_.authorities = Write("empty", "");
  ExpectUnusable(files_.authorities, "no certificate");
  files_ = good;
  files_.access = Write("users", "ops root\n");
  ExpectUnusable(files_.access, "line 1");
}

// An operator may swap the two files. The error must not show the key.
TEST_F(TlsFilesTest, ErrorsDoNotContainThePrivateKey) {
  std::swap(files_.certificate, files_.key);
  const absl::Status status = ReadServerFiles(files_).status();
  EXPECT_EQ(ErrorReason(status), "TLS_FILE_UNUSABLE");
  EXPECT_THAT(std::string(status.message()), Not(HasSubstr(node_.key.substr(40, 20))));
  files_ = {};
  files_.certificate = files_.key = files_.authorities = Write("all", node_.key);
  EXPECT_THAT(std::string(ReadServerFiles(files_).status().message()),
              Not(HasSubstr(node_.key.substr(40, 20))));
}

TEST_F(TlsFilesTest, ClientFilesAreOptionalButMustBeValid) {
  EXPECT_TRUE(ReadClientFiles({}).ok());
  TlsFiles authorities;
  authorities.authorities = files_.authorities;
  EXPECT_EQ(ReadClientFiles(authorities)->authorities, authority_.certificate);
  EXPECT_EQ(ReadClientFiles(files_)->key, node_.key);
  authorities.authorities = Write("none", "x");
  EXPECT_EQ(ErrorReason(ReadClientFiles(authorities).status()), "TLS_FILE_UNUSABLE");
}

TEST(OpenSslDeathTest, DoesNotCleanUpWhileOtherThreadsMayRun) {
  const auto use_and_exit = [] {
    OPENSSL_init_crypto(OPENSSL_INIT_LOAD_CRYPTO_STRINGS, nullptr);
    OPENSSL_atexit([] { std::_Exit(1); });
    std::exit(0);
  };
  EXPECT_EXIT(use_and_exit(), ::testing::ExitedWithCode(0), "");
}

}  // namespace
}  // namespace lamppost::security
