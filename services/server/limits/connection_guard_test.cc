#include "services/server/limits/connection_guard.h"

#include <arpa/inet.h>
#include <gtest/gtest.h>
#include <netinet/in.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/algorithm/container.h"
#include "absl/strings/str_cat.h"
#include "absl/synchronization/mutex.h"
#include "absl/time/clock.h"
#include "absl/time/time.h"
#include "services/common/resources.h"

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
  void SendByte() { EXPECT_EQ(send(client_, "x", 1, MSG_NOSIGNAL), 1); }
  void EndSending() { EXPECT_EQ(shutdown(client_, SHUT_WR), 0); }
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
  // Reads up to this many bytes at the server. The client then sends as much as the kernel takes.
  void SendFasterThanServerReads(size_t read_bytes) {
    std::string bytes(std::max<size_t>(read_bytes, 64 << 10), 'x');
    if (read_bytes > 0) recv(server_, bytes.data(), read_bytes, MSG_DONTWAIT);
    while (send(client_, bytes.data(), bytes.size(), MSG_NOSIGNAL | MSG_DONTWAIT) > 0) {
    }
  }
  void Read(size_t count) {
    buffer_.resize(count);
    recv(server_, buffer_.data(), count, MSG_DONTWAIT);
  }
  // Sends bytes that the server reads at once.
  void SendSlowerThanServerReads(size_t count) {
    buffer_.resize(count);
    send(client_, buffer_.data(), count, MSG_NOSIGNAL);
    recv(server_, buffer_.data(), count, MSG_WAITALL);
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
  std::string buffer_;  // Reused, because AddressSanitizer keeps freed memory, which the guard would count.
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

TEST(ConnectionGuardTest, KeepsALinkFromAMemberWhileMemoryIsShort) {
  TcpPair pair;
  ConnectionGuard guard(ShortOfMemory());
  std::shared_ptr<void> link = guard.ProtectLink(guard.Add(pair.server()));
  EXPECT_FALSE(pair.IsResetWhileItSends(16 << 10, kSome));
  link.reset();
  EXPECT_TRUE(pair.IsResetWhileItSends(16 << 10, kLong));
}

TEST(ConnectionGuardTest, KeepsEstablishedClientsAndLinksAmongTooManyAuthenticatedClients) {
  const std::vector<TcpPair> established(12);
  const TcpPair member;
  absl::SleepFor(absl::Milliseconds(20));
  const TcpPair idle;
  absl::SleepFor(absl::Milliseconds(20));
  const std::vector<TcpPair> others(2);
  ConnectionGuard guard(WithConnectionLimit(16));
  const auto add = [&guard](const TcpPair& pair) {
    guard.Trust([name = guard.Add(pair.server())] { return name; });
  };
  absl::c_for_each(established, add);
  const std::shared_ptr<void> link = guard.ProtectLink(guard.Add(member.server()));
  add(idle);
  absl::c_for_each(others, add);
  EXPECT_TRUE(idle.IsReset(kLong));
  EXPECT_FALSE(member.IsReset());
  for (const TcpPair& pair : established) EXPECT_FALSE(pair.IsReset());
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

TEST(ConnectionGuardTest, ResetsClientsThatHaveLeftFirstAndClientsThatWaitForTheServerLast) {
  TcpPair waiting;
  waiting.SendByte();
  absl::SleepFor(absl::Milliseconds(20));
  const std::vector<TcpPair> idle(7);
  absl::SleepFor(absl::Milliseconds(20));
  TcpPair left;
  left.EndSending();
  ConnectionGuard guard(WithConnectionLimit(16));  // An address keeps 8 connections.
  guard.Add(waiting.server());
  guard.Add(left.server());
  for (const TcpPair& pair : idle) guard.Add(pair.server());
  EXPECT_TRUE(left.IsReset(kLong));

  const TcpPair newest;
  guard.Add(newest.server());
  const auto is_reset = [](const TcpPair& pair) { return pair.IsReset(); };
  const absl::Time end = absl::Now() + kLong;
  while (absl::c_none_of(idle, is_reset) && absl::Now() < end) absl::SleepFor(absl::Milliseconds(1));
  EXPECT_EQ(absl::c_count_if(idle, is_reset), 1);
  EXPECT_FALSE(waiting.IsReset());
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
    guard.Close(pair.peer(), "a limit");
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

// The guard's thread runs the test's traffic before each check, so the outcome does not depend on timing.
class FloodTest : public ::testing::Test {
 protected:
  static constexpr int kChecks = 100;

  FloodTest() {
    options_.interval_ms = 1;
    options_.recent_ms = 1;
    options_.floods.waiting_bytes_min = 1;
    options_.floods.hold = absl::Hours(1);
    options_.floods.processor_time = [this] {
      absl::MutexLock lock(&mutex_);
      if (checks_left_ == 0) return used_;
      --checks_left_;
      traffic_();
      return used_ += check_time_;
    };
  }

  // Returns whether the guard resets the connection within kChecks checks.
  bool IsResetDuring(std::function<void()> traffic) {
    absl::MutexLock lock(&mutex_);
    traffic_ = std::move(traffic);
    checks_left_ = kChecks;
    const auto is_over = [this] { return checks_left_ == 0; };
    mutex_.Await(absl::Condition(&is_over));
    return pair_.IsReset();
  }
  void Start() {
    guard_.emplace(options_);
    guard_->Add(pair_.server());
  }
  void StartWithGrpc() {
    Start();
    ASSERT_TRUE(guard_->AdmitToGrpc(pair_.server()));
  }
  void Flood() { pair_.SendFasterThanServerReads(32 << 10); }
  void Answer(const std::string& peer) {
    guard_->CountAnswers(1, [&peer] { return peer; });
  }

  ConnectionGuardOptions options_;
  TcpPair pair_;
  absl::Mutex mutex_;
  int checks_left_ = 0;
  absl::Duration check_time_ = absl::Seconds(1);  // Processor time between two checks.
  absl::Duration used_;
  std::function<void()> traffic_;
  std::optional<ConnectionGuard> guard_;
};

TEST_F(FloodTest, ResetsAFloodAndHoldsBackOnlyNewConnectionsOfItsAddress) {
  TcpPair earlier;
  StartWithGrpc();
  guard_->Add(earlier.server());
  EXPECT_TRUE(guard_->AdmitToGrpc(earlier.server()));
  ASSERT_TRUE(IsResetDuring([this] { Flood(); }));
  EXPECT_FALSE(earlier.IsReset());
  TcpPair later;
  TcpPair elsewhere("127.0.0.2");
  guard_->Add(later.server());
  guard_->Add(elsewhere.server());
  EXPECT_FALSE(guard_->AdmitToGrpc(later.server()));
  EXPECT_TRUE(guard_->AdmitToGrpc(elsewhere.server()));
}

TEST_F(FloodTest, AdmitsTheAddressAgainAfterTheHold) {
  options_.floods.hold = absl::Milliseconds(200);
  StartWithGrpc();
  ASSERT_TRUE(IsResetDuring([this] { Flood(); }));
  TcpPair later;
  guard_->Add(later.server());
  const absl::Time end = absl::Now() + kLong;
  while (!guard_->AdmitToGrpc(later.server()) && absl::Now() < end) absl::SleepFor(absl::Milliseconds(5));
  EXPECT_TRUE(guard_->AdmitToGrpc(later.server()));
}

TEST_F(FloodTest, HoldsBackAClientThatReconnectsBeforeItIsReset) {
  Start();
  std::optional<TcpPair> flood;
  int check = 0;
  bool is_held = false;
  IsResetDuring([&] {
    if (check++ % 3 == 0) {
      guard_->Add(flood.emplace().server());
      if (!guard_->AdmitToGrpc(flood->server())) is_held = true;
    }
    flood->SendFasterThanServerReads(32 << 10);
    EXPECT_FALSE(flood->IsReset());
  });
  EXPECT_TRUE(is_held);
}

TEST_F(FloodTest, AdmitsAWaitingConnectionAlthoughItsAddressKeepsFlooding) {
  options_.floods.hold = absl::Milliseconds(500);
  std::array<TcpPair, 30> floods;
  StartWithGrpc();
  for (TcpPair& flood : floods) {
    guard_->Add(flood.server());
    ASSERT_TRUE(guard_->AdmitToGrpc(flood.server()));
  }
  TcpPair later;
  guard_->Add(later.server());
  const absl::Time end = absl::Now() + options_.floods.hold;
  for (TcpPair& flood : floods) {
    IsResetDuring([&flood] {
      if (!flood.IsReset()) flood.SendFasterThanServerReads(32 << 10);
    });
    if (absl::Now() >= end) break;
  }
  EXPECT_TRUE(guard_->AdmitToGrpc(later.server()));
}

TEST_F(FloodTest, KeepsAConnectionOnlyWhileItGetsAnswers) {
  StartWithGrpc();
  EXPECT_FALSE(IsResetDuring([this] {
    Flood();
    Answer(pair_.peer());
  }));
  EXPECT_TRUE(IsResetDuring([this] {
    Flood();
    Answer("ipv4:127.0.0.2:1");
  }));
}

TEST_F(FloodTest, KeepsAnUploadWhileTheServerIsBusyWithOtherCalls) {
  options_.floods.answer_cost = absl::Seconds(1);
  StartWithGrpc();
  EXPECT_FALSE(IsResetDuring([this] {
    Flood();
    Answer("ipv4:127.0.0.2:1");
  }));
}

TEST_F(FloodTest, KeepsAnUploadWhoseBytesExplainTheWork) {
  options_.floods.byte_cost = absl::Seconds(1);
  StartWithGrpc();
  EXPECT_FALSE(IsResetDuring([this] { pair_.SendFasterThanServerReads(256 << 10); }));
}

// The client's window stays closed, so no new bytes arrive.
TEST_F(FloodTest, KeepsAnUploadWhileTheServerWorksOffItsBacklog) {
  options_.floods.byte_cost = absl::Seconds(1);
  pair_.SendFasterThanServerReads(0);
  StartWithGrpc();
  EXPECT_FALSE(IsResetDuring([this] { pair_.Read(10); }));
}

TEST_F(FloodTest, LetsEarlierTrafficExplainLaterWork) {
  options_.floods.answer_cost = absl::Milliseconds(200);
  check_time_ = absl::Milliseconds(50);
  StartWithGrpc();
  int check = 0;
  EXPECT_FALSE(IsResetDuring([&] {
    Flood();
    if (check++ % 3 == 0) Answer("ipv4:127.0.0.2:1");
  }));
}

TEST_F(FloodTest, KeepsAnUploadThatTheServerKeepsUpWith) {
  StartWithGrpc();
  EXPECT_FALSE(IsResetDuring([this] { pair_.SendSlowerThanServerReads(8 << 10); }));
}

TEST_F(FloodTest, ResetsAConnectionThatSendsMoreWithoutAnAnswerThanMemoryCouldHold) {
  options_.process_bytes_max = 2 * ResidentBytes() + (64 << 20);
  StartWithGrpc();
  const auto upload = [this] {
    for (uint64_t sent = 0; sent < (1 << 20) + options_.process_bytes_max / kChecks; sent += 32 << 10)
      pair_.SendSlowerThanServerReads(32 << 10);
  };
  EXPECT_FALSE(IsResetDuring([&] {
    upload();
    Answer(pair_.peer());
  }));
  EXPECT_TRUE(IsResetDuring(upload));
}

TEST_F(FloodTest, KeepsARequestThatWaitsWhileOthersFlood) {
  StartWithGrpc();
  EXPECT_FALSE(IsResetDuring([this] { pair_.SendFasterThanServerReads(0); }));
}

TEST_F(FloodTest, KeepsAnHttpClientThatSendsRequestsAhead) {
  Start();
  EXPECT_FALSE(IsResetDuring([this] { Flood(); }));
}

TEST_F(FloodTest, LooksAtFewCallsAndNotAtTheirClientsWithoutSuspects) {
  StartWithGrpc();
  std::vector<uint64_t> counts;
  for (int i = 0; i < 160; ++i) counts.push_back(guard_->SampleCall());
  EXPECT_EQ(absl::c_accumulate(counts, uint64_t{0}), 160u);
  EXPECT_EQ(absl::c_count(counts, 0u), 150);
  guard_->CountAnswers(1, [] {
    ADD_FAILURE();
    return std::string();
  });
}

TEST(ProcessLimitsTest, ReportsPlausibleMemoryAndDescriptorLimits) {
  EXPECT_GT(ResidentBytes(), uint64_t{1} << 20);
  EXPECT_GT(AllowedBytes(), ResidentBytes());
  EXPECT_GE(DescriptorsMax(), 256u);
}

}  // namespace
}  // namespace lamppost
