#include "services/server/monitoring/metrics_server.h"

#include <netinet/in.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

#include <string>
#include <utility>
#include <vector>

#include "absl/time/clock.h"
#include "absl/time/time.h"
#include "gmock/gmock.h"
#include "gtest/gtest.h"
#include "services/common/error.h"
#include "services/server/monitoring/metrics.h"
#include "tests/integration/testing/ports.h"
#include "tests/integration/testing/scrape.h"

namespace lamppost {
namespace {

using ::testing::HasSubstr;
using testing::HttpGet;
using ::testing::Not;
using testing::Scrape;

class FakeMetrics : public prometheus::Collectable {
 public:
  explicit FakeMetrics(std::string help = "To everything.") : help_(std::move(help)) {}

  MetricFamilies Collect() const override {
    MetricFamilies families;
    AddGauge(&families, "lamppost_answer", help_, 42);
    return families;
  }

 private:
  const std::string help_;
};

Address Loopback(int port, const std::string& host = "127.0.0.1") {
  return {AddressScheme::kNone, host, port};
}

std::unique_ptr<MetricsServer> StartServer(const Address& address = Loopback(0)) {
  auto server = MetricsServer::Start(address, {std::make_shared<FakeMetrics>()});
  EXPECT_TRUE(server.ok()) << server.status();
  return server.ok() ? *std::move(server) : nullptr;
}

TEST(MetricsServerTest, ServesCollectedMetrics) {
  const auto server = StartServer();
  ASSERT_GT(server->port(), 0);
  const auto metrics = Scrape(server->port());
  ASSERT_TRUE(metrics.ok()) << metrics.status();
  EXPECT_EQ((*metrics)["lamppost_answer"], 42);
  EXPECT_EQ(metrics->types.at("lamppost_answer"), "gauge");
  EXPECT_EQ(metrics->helps.at("lamppost_answer"), "To everything.");
}

TEST(MetricsServerTest, RejectsPathsOtherThanMetrics) {
  const auto server = StartServer();
  for (const char* path : {"/", "/etc/passwd", "/../etc/passwd", "//"}) {
    const auto answer = HttpGet(server->port(), path);
    ASSERT_TRUE(answer.ok()) << path << ": " << answer.status();
    EXPECT_GE(answer->code, 400) << path;
    EXPECT_THAT(answer->body, Not(HasSubstr("root"))) << path;
  }
}

TEST(MetricsServerTest, ReportsUnavailablePortsAndAddresses) {
  const auto first = StartServer();
  const auto second = MetricsServer::Start(Loopback(first->port()), {});
  EXPECT_EQ(ErrorReason(second.status()), "PORT_IN_USE") << second.status();
  EXPECT_THAT(std::string(second.status().message()), HasSubstr(std::to_string(first->port())));
  const auto nowhere = MetricsServer::Start(Loopback(0, "203.0.113.7"), {});
  EXPECT_EQ(ErrorReason(nowhere.status()), "ADDRESS_NOT_HERE") << nowhere.status();
}

TEST(MetricsServerTest, IncompleteRequestsDoNotDelayOtherClients) {
  const auto server = StartServer();
  std::vector<int> held;
  for (int i = 0; i < 300; ++i) {
    held.push_back(testing::ConnectToLoopback(server->port()));
    ASSERT_GE(held.back(), 0);
    ASSERT_EQ(send(held.back(), "GET /metr", 9, MSG_NOSIGNAL), 9);
  }
  const absl::Time began = absl::Now();
  EXPECT_TRUE(Scrape(server->port()).ok());
  EXPECT_LT(absl::Now() - began, absl::Seconds(2)) << "the server waited for the other clients";
  for (const int connection : held) close(connection);
}

TEST(MetricsServerTest, AClientThatDoesNotReadDoesNotDelayOthers) {
  // The answer does not fit into the socket buffers.
  const auto server =
      MetricsServer::Start(Loopback(0), {std::make_shared<FakeMetrics>(std::string(size_t{16} << 20, 'x'))});
  ASSERT_TRUE(server.ok()) << server.status();
  const int slow = testing::ConnectToLoopback((*server)->port());
  const int one = 1;
  setsockopt(slow, SOL_SOCKET, SO_RCVBUF, &one, sizeof(one));
  ASSERT_GT(send(slow, "GET /metrics HTTP/1.1\r\n\r\n", 25, MSG_NOSIGNAL), 0);
  EXPECT_TRUE(HttpGet((*server)->port(), "/").ok());
  close(slow);
}

// Counts how often the other threads of this process have blocked.
int64_t WaitsOfOtherThreads() {
  rusage all = {};
  rusage own = {};
  getrusage(RUSAGE_SELF, &all);
  getrusage(RUSAGE_THREAD, &own);
  return all.ru_nvcsw - own.ru_nvcsw;
}

TEST(MetricsServerTest, WaitsForFreeDescriptorsWithoutSpinning) {
  const auto server = StartServer();
  rlimit before = {};
  ASSERT_EQ(getrlimit(RLIMIT_NOFILE, &before), 0);
  const int client = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
  const rlimit none = {0, before.rlim_max};
  ASSERT_EQ(setrlimit(RLIMIT_NOFILE, &none), 0);
  sockaddr_in address = {};
  address.sin_family = AF_INET;
  address.sin_port = htons(server->port());
  address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
  EXPECT_EQ(connect(client, reinterpret_cast<const sockaddr*>(&address), sizeof(address)), 0);
  const absl::Time deadline = absl::Now() + absl::Seconds(20);
  const int64_t enough = WaitsOfOtherThreads() + 3;
  while (WaitsOfOtherThreads() < enough && absl::Now() < deadline) absl::SleepFor(absl::Milliseconds(5));
  EXPECT_GE(WaitsOfOtherThreads(), enough);
  ASSERT_EQ(setrlimit(RLIMIT_NOFILE, &before), 0);
  EXPECT_TRUE(Scrape(server->port()).ok());
  close(client);
}

TEST(MetricsServerTest, ServesIpv4ClientsOnTheIpv6WildcardAddress) {
  const auto server = StartServer(Loopback(0, "::"));
  EXPECT_TRUE(Scrape(server->port()).ok());
}

TEST(MetricsServerTest, FreesItsPortWhenDestroyed) {
  auto first = StartServer();
  const int port = first->port();
  EXPECT_TRUE(Scrape(port).ok());
  const absl::Time began = absl::Now();
  first.reset();
  EXPECT_LT(absl::Now() - began, absl::Seconds(1)) << "the destructor must wake the server's thread";
  EXPECT_EQ(StartServer(Loopback(port))->port(), port);
}

}  // namespace
}  // namespace lamppost
