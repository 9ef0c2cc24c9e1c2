#include "services/server/connection_guard.h"

#include <arpa/inet.h>
#include <gtest/gtest.h>
#include <netinet/in.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <memory>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "absl/time/time.h"
#include "services/common/process.h"

namespace lamppost {
namespace {

// Both ends of a TCP connection over loopback.
class TcpPair {
 public:
  // `client`: the client's address, in 127.0.0.0/8 or ::1.
  explicit TcpPair(const std::string& client = "127.0.0.1") {
    sockaddr_storage address = {};
    auto* v4 = reinterpret_cast<sockaddr_in*>(&address);
    auto* v6 = reinterpret_cast<sockaddr_in6*>(&address);
    const bool is_v6 = inet_pton(AF_INET6, client.c_str(), &v6->sin6_addr) == 1;
    address.ss_family = is_v6 ? AF_INET6 : AF_INET;
    if (!is_v6) inet_pton(AF_INET, client.c_str(), &v4->sin_addr);
    socklen_t size = is_v6 ? sizeof(*v6) : sizeof(*v4);
    auto* const at = reinterpret_cast<sockaddr*>(&address);
    const int listener = socket(address.ss_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    client_ = socket(address.ss_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    EXPECT_EQ(bind(client_, at, size), 0);
    EXPECT_EQ(bind(listener, at, size), 0);
    EXPECT_EQ(listen(listener, 1), 0);
    EXPECT_EQ(getsockname(listener, at, &size), 0);
    EXPECT_EQ(connect(client_, at, size), 0);
    server_ = accept(listener, at, &size);
    const int port = ntohs(v4->sin_port);
    peer_ = is_v6 ? absl::StrCat("ipv6:%5B", client, "%5D:", port) : absl::StrCat("ipv4:", client, ":", port);
    close(listener);
  }
  ~TcpPair() {
    close(client_);
    close(server_);
  }
  TcpPair(const TcpPair&) = delete;
  TcpPair& operator=(const TcpPair&) = delete;

  int server() const { return server_; }
  const std::string& peer() const { return peer_; }  // The client's address as gRPC writes it.

  bool IsReset(absl::Duration limit = absl::ZeroDuration()) const {
    pollfd hung_up = {client_, POLLRDHUP, 0};
    return poll(&hung_up, 1, static_cast<int>(absl::ToInt64Milliseconds(limit))) == 1;
  }
  // Sends, and reads at the other end, until the connection is reset or the time is up.
  bool IsResetWhileItSends(size_t bytes, absl::Duration limit) {
    const std::string data(bytes, 'x');
    std::string buffer(bytes, '\0');
    const absl::Time end = absl::Now() + limit;
    while (absl::Now() < end) {
      if (send(client_, data.data(), data.size(), MSG_NOSIGNAL) < 0) return true;
      if (recv(server_, &buffer[0], buffer.size(), 0) <= 0) return true;
      if (IsReset(absl::Milliseconds(5))) return true;
    }
    return false;
  }
  // Sends a byte to the client. Returns whether it arrives in time.
  bool DeliversWithin(absl::Duration limit) const {
    char byte = 'x';
    EXPECT_EQ(send(server_, &byte, 1, MSG_NOSIGNAL), 1);
    pollfd arrived = {client_, POLLIN, 0};
    const int ready = poll(&arrived, 1, static_cast<int>(absl::ToInt64Milliseconds(limit)));
    return ready == 1 && recv(client_, &byte, 1, 0) == 1;
  }

 private:
  int client_ = -1;
  int server_ = -1;
  std::string peer_;
};

ConnectionGuardOptions ShortOfMemory() {
  ConnectionGuardOptions options;
  options.process_bytes_max = 1;  // Always exceeded.
  return options;
}

ConnectionGuardOptions WithConnectionLimit(size_t count) {
  ConnectionGuardOptions options;
  options.connections_max = count;
  return options;
}

constexpr absl::Duration kLong = absl::Seconds(20);
constexpr absl::Duration kSome = absl::Milliseconds(500);

TEST(ConnectionGuardTest, ResetsAConnectionThatSendsMuchWhileMemoryIsShort) {
  TcpPair pair;
  ConnectionGuard guard(ShortOfMemory());
  guard.Add(pair.server());
  EXPECT_TRUE(pair.IsResetWhileItSends(16 << 10, kLong));
}

TEST(ConnectionGuardTest, KeepsAConnectionThatSendsLittleWhileMemoryIsShort) {
  TcpPair pair;
  ConnectionGuard guard(ShortOfMemory());
  guard.Add(pair.server());
  EXPECT_FALSE(pair.IsResetWhileItSends(10, kSome));
}

TEST(ConnectionGuardTest, KeepsAConnectionThatSendsMuchWhileThereIsEnoughMemory) {
  TcpPair pair;
  ConnectionGuard guard({});
  guard.Add(pair.server());
  EXPECT_FALSE(pair.IsResetWhileItSends(16 << 10, kSome));
}

TEST(ConnectionGuardTest, ResetsIdleConnectionsOfTheAddressWithMostConnections) {
  std::vector<std::unique_ptr<TcpPair>> pairs;
  pairs.push_back(std::make_unique<TcpPair>("127.0.0.2"));
  for (int i = 0; i < 16; ++i) {
    absl::SleepFor(absl::Milliseconds(5));  // The kernel measures a connection's silence in ticks.
    pairs.push_back(std::make_unique<TcpPair>("127.0.0.1"));
  }
  ConnectionGuard guard(WithConnectionLimit(16));
  for (const auto& pair : pairs) guard.Add(pair->server());
  EXPECT_TRUE(pairs[1]->IsReset(kLong));
  EXPECT_FALSE(pairs.front()->IsReset()) << "it is the only connection of its address";
  EXPECT_FALSE(pairs.back()->IsReset()) << "it has been active most recently";
}

TEST(ConnectionGuardTest, HasCapacityAgainWhenConnectionsClose) {
  auto held = std::make_unique<std::vector<TcpPair>>(4);
  ConnectionGuard guard(WithConnectionLimit(4));
  EXPECT_TRUE(guard.HasCapacity());
  for (const TcpPair& pair : *held) guard.Add(pair.server());
  EXPECT_FALSE(guard.HasCapacity());
  held.reset();
  const absl::Time end = absl::Now() + kLong;
  while (!guard.HasCapacity() && absl::Now() < end) absl::SleepFor(absl::Milliseconds(1));
  EXPECT_TRUE(guard.HasCapacity());
}

TEST(ConnectionGuardTest, ResetsAClientByItsGrpcPeerName) {
  ConnectionGuard guard({});
  for (const char* address : {"127.0.0.1", "::1"}) {
    TcpPair pair(address);
    TcpPair other(address);
    guard.Add(pair.server());
    guard.Add(other.server());
    guard.Reset(pair.peer());
    EXPECT_TRUE(pair.IsReset(kLong)) << pair.peer();
    EXPECT_FALSE(other.IsReset());
  }
}

TEST(ConnectionGuardTest, CollectsMessagesThatAreSentTogether) {
  TcpPair pair;
  ConnectionGuard guard({});
  guard.Add(pair.server());
  bool is_collected = false;
  // An attempt fails while the guard's own thread checks the connections.
  for (int attempt = 0; attempt < 100 && !is_collected; ++attempt)
    guard.SendTogether(4, [&] { is_collected = !pair.DeliversWithin(absl::Milliseconds(20)); });
  EXPECT_TRUE(is_collected);
  EXPECT_TRUE(pair.DeliversWithin(kLong));
}

TEST(ProcessLimitsTest, ReportsPlausibleMemoryAndDescriptorLimits) {
  EXPECT_GT(ResidentBytes(), uint64_t{1} << 20);
  EXPECT_GT(AllowedBytes(), ResidentBytes());
  EXPECT_GE(DescriptorsMax(), 256u);
}

}  // namespace
}  // namespace lamppost
