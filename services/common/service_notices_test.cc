#include "services/common/service_notices.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include <cstddef>
#include <cstdlib>
#include <cstring>
#include <string>
#include <vector>

namespace lamppost {
namespace {

using ::testing::ElementsAre;
using ::testing::IsEmpty;

constexpr auto kNotYet = ServiceNotices::Readiness::kNotYet;
constexpr auto kReady = ServiceNotices::Readiness::kReady;

// Receives the notifications that systemd would get.
class ServiceNoticesTest : public ::testing::Test {
 protected:
  ServiceNoticesTest() {
    socket_ = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    sockaddr_un address = {};
    address.sun_family = AF_UNIX;
    // An abstract name, because the path of a test directory may be too long for a socket address.
    const std::string name = "lamppost-notices-test." + std::to_string(getpid());
    std::memcpy(address.sun_path + 1, name.data(), name.size());
    const auto size = static_cast<socklen_t>(offsetof(sockaddr_un, sun_path) + 1 + name.size());
    EXPECT_EQ(bind(socket_, reinterpret_cast<const sockaddr*>(&address), size), 0) << std::strerror(errno);
    setenv("NOTIFY_SOCKET", ("@" + name).c_str(), 1);
  }
  ~ServiceNoticesTest() override {
    close(socket_);
    for (const char* name : {"NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"}) unsetenv(name);
  }

  static void SetWatchdog(const char* time_us) { setenv("WATCHDOG_USEC", time_us, 1); }

  // Returns the messages since the last call.
  std::vector<std::string> Received() {
    std::vector<std::string> messages;
    char buffer[4096];
    while (true) {
      const ssize_t bytes = recv(socket_, buffer, sizeof(buffer), 0);
      if (bytes < 0) return messages;
      messages.emplace_back(buffer, static_cast<size_t>(bytes));
    }
  }

  int socket_ = -1;
};

TEST_F(ServiceNoticesTest, ReportsReadyOnceAndFeedsTheWatchdogFourTimesPerPeriod) {
  SetWatchdog("4000000");
  ServiceNotices notices;
  notices.Alive(kReady, 10'000, "serving");
  EXPECT_THAT(Received(), ElementsAre("READY=1\nWATCHDOG=1\nSTATUS=serving\n"));
  for (uint64_t now_ms = 10'050; now_ms < 14'000; now_ms += 50) notices.Alive(kReady, now_ms, "serving");
  EXPECT_THAT(Received(), ElementsAre("WATCHDOG=1\n", "WATCHDOG=1\n", "WATCHDOG=1\n"));
}

TEST_F(ServiceNoticesTest, RequestsMoreTimeUntilItIsReady) {
  SetWatchdog("4000000");
  ServiceNotices notices;
  notices.Alive(kNotYet, 1'000, "starting");
  notices.Alive(kNotYet, 1'050, "starting");
  notices.Alive(kNotYet, 9'000, "filling");
  notices.Alive(kReady, 9'050, "serving");
  EXPECT_THAT(Received(), ElementsAre("EXTEND_TIMEOUT_USEC=30000000\nSTATUS=starting\n",
                                      "EXTEND_TIMEOUT_USEC=30000000\nSTATUS=filling\n",
                                      "READY=1\nWATCHDOG=1\nSTATUS=serving\n"));
}

TEST_F(ServiceNoticesTest, EndsTheStartAfterAMinuteEvenIfItIsNotReady) {
  SetWatchdog("4000000");
  ServiceNotices notices;
  notices.Alive(kNotYet, 1'000, "waiting");
  notices.Alive(kNotYet, 60'999, "waiting");
  EXPECT_THAT(Received(), ::testing::Each(::testing::StartsWith("EXTEND_TIMEOUT_USEC")));
  notices.Alive(kNotYet, 61'000, "waiting");
  notices.Alive(kNotYet, 62'000, "waiting");
  notices.Alive(kReady, 62'050, "serving");
  EXPECT_THAT(Received(), ElementsAre("READY=1\nWATCHDOG=1\nSTATUS=not ready: waiting\n", "WATCHDOG=1\n",
                                      "STATUS=serving\n"));
}

TEST_F(ServiceNoticesTest, DoesNotRevokeReadiness) {
  ServiceNotices notices;
  notices.Alive(kReady, 1'000, "serving");
  notices.Alive(kNotYet, 1'050, "filling");
  notices.Alive(kReady, 1'100, "serving");
  EXPECT_THAT(Received(), ElementsAre("READY=1\nSTATUS=serving\n", "STATUS=filling\n", "STATUS=serving\n"));
}

TEST_F(ServiceNoticesTest, SuspendsTheWatchdogUntilTheNextAlive) {
  SetWatchdog("4000000");
  ServiceNotices notices;
  notices.Alive(kReady, 1'000, "serving");
  Received();
  notices.SuspendWatchdog("closing");
  EXPECT_THAT(Received(), ElementsAre("WATCHDOG_USEC=0\nSTATUS=closing\n"));
  notices.Alive(kNotYet, 1'100, "filling");
  EXPECT_THAT(Received(), ElementsAre("WATCHDOG_USEC=4000000\nWATCHDOG=1\nSTATUS=filling\n"));
}

TEST_F(ServiceNoticesTest, SendsNothingAfterStopping) {
  ServiceNotices notices;
  notices.Alive(kReady, 1'000, "serving");
  Received();
  notices.Stopping(5'000);
  notices.Alive(kReady, 90'000, "serving");
  notices.Stopping(5'000);
  EXPECT_THAT(Received(), ElementsAre("STOPPING=1\nEXTEND_TIMEOUT_USEC=5000000\nSTATUS=stopping\n"));
}

TEST_F(ServiceNoticesTest, SendsNothingWithoutSystemd) {
  unsetenv("NOTIFY_SOCKET");
  SetWatchdog("4000000");
  ServiceNotices notices;
  notices.Alive(kReady, 1'000, "serving");
  notices.Stopping(5'000);
  EXPECT_THAT(Received(), IsEmpty());
}

TEST_F(ServiceNoticesTest, DoesNotFeedTheWatchdogOfAnotherProcess) {
  SetWatchdog("4000000");
  setenv("WATCHDOG_PID", "1", 1);
  ServiceNotices notices;
  notices.Alive(kReady, 1'000, "serving");
  EXPECT_THAT(Received(), ElementsAre("READY=1\nSTATUS=serving\n"));
}

}  // namespace
}  // namespace lamppost
