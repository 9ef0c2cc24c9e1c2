#include "clients/cli/visual/browser_ticket.h"

#include <gtest/gtest.h>
#include <sys/stat.h>
#include <unistd.h>

#include "clients/cli/io/files.h"

namespace lamppost::cli {
namespace {

class BrowserTicketTest : public ::testing::Test {
 protected:
  BrowserTicketTest() {
    const std::string page = ReadFile(path_).value();
    const size_t start = page.find('#') + 1;
    secret_ = page.substr(start, page.find('"', start) - start);
  }

  const absl::Time start_ = absl::FromUnixSeconds(1'800'000'000);
  std::unique_ptr<BrowserTicket> ticket_ = BrowserTicket::Create("http://127.0.0.1:8080/#", start_).value();
  const std::string path_ = ticket_->path();
  std::string secret_;
};

TEST_F(BrowserTicketTest, KeepsTheSecretInAPrivateTemporaryFile) {
  struct stat facts = {};
  ASSERT_EQ(stat(path_.c_str(), &facts), 0);
  EXPECT_EQ(facts.st_mode & 0077, 0u);
  ticket_.reset();
  EXPECT_NE(access(path_.c_str(), F_OK), 0);
}

TEST_F(BrowserTicketTest, IsValidOnce) {
  EXPECT_FALSE(ticket_->Redeem("", start_));
  EXPECT_FALSE(ticket_->Redeem(path_, start_));
  EXPECT_TRUE(ticket_->Redeem(secret_, start_ + absl::Seconds(59)));
  EXPECT_NE(access(path_.c_str(), F_OK), 0);
  EXPECT_FALSE(ticket_->Redeem(secret_, start_ + absl::Seconds(59)));
}

TEST_F(BrowserTicketTest, ExpiresAfterAMinute) {
  EXPECT_FALSE(ticket_->Redeem(secret_, start_ + absl::Minutes(1)));
}

}  // namespace
}  // namespace lamppost::cli
