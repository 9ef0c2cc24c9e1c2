#include "clients/cli/io/terminal.h"

#include <fcntl.h>
#include <gtest/gtest.h>
#include <poll.h>
#include <termios.h>
#include <unistd.h>

#include <cstdlib>
#include <sstream>
#include <thread>

namespace lamppost::cli {
namespace {

class HiddenLineTest : public ::testing::Test {
 protected:
  void SetUp() override {
    keyboard_ = posix_openpt(O_RDWR | O_NOCTTY);
    if (keyboard_ < 0) GTEST_SKIP() << "this system has no pseudo-terminals";
    ASSERT_EQ(unlockpt(keyboard_), 0);
    terminal_ = open(ptsname(keyboard_), O_RDWR | O_NOCTTY);
    ASSERT_GE(terminal_, 0);
  }
  void TearDown() override {
    close(terminal_);
    close(keyboard_);
  }

  bool Echoes() const {
    termios modes = {};
    return tcgetattr(terminal_, &modes) == 0 && (modes.c_lflag & ECHO) != 0;
  }

  std::optional<std::string> LineAfterTyping(const std::string& keys) {
    std::thread user([&] {
      while (Echoes()) std::this_thread::yield();
      EXPECT_EQ(write(keyboard_, keys.data(), keys.size()), static_cast<ssize_t>(keys.size()));
    });
    std::ostringstream shown;
    const std::optional<std::string> line = ReadHiddenLine(terminal_, "Paste: ", &shown);
    user.join();
    EXPECT_EQ(shown.str(), "Paste: \n");
    pollfd screen = {keyboard_, POLLIN, 0};
    EXPECT_EQ(poll(&screen, 1, 0), 0) << "the terminal has shown the line";
    EXPECT_TRUE(Echoes());
    return line;
  }

  int keyboard_ = -1;
  int terminal_ = -1;
};

TEST_F(HiddenLineTest, TakesTheSecretOfAThousandUsers) {
  const std::string secret(200'000, 's');
  EXPECT_TRUE(LineAfterTyping(secret + "\r") == secret);
}

TEST_F(HiddenLineTest, ErasesAndEndsLikeATerminal) {
  EXPECT_EQ(LineAfterTyping("wrong\x15pasä\x7fs\n"), "pass");
  EXPECT_EQ(LineAfterTyping("\x7f\n"), "");
  EXPECT_EQ(LineAfterTyping("\x04"), std::nullopt);
}

}  // namespace
}  // namespace lamppost::cli
