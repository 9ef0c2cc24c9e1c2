#include "services/server/net/listener.h"

#include <arpa/inet.h>
#include <gmock/gmock.h>
#include <gtest/gtest.h>
#include <netinet/in.h>
#include <openssl/ssl.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

#include <map>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/escaping.h"
#include "absl/synchronization/mutex.h"
#include "absl/time/clock.h"
#include "absl/time/time.h"
#include "services/common/error.h"

namespace lamppost {
namespace {

// Keeps the connections that it receives.
class RecordingAcceptor : public grpc::experimental::ExternalConnectionAcceptor {
 public:
  ~RecordingAcceptor() override {
    for (const int fd : fds_) close(fd);
  }
  void HandleNewConnection(NewConnectionParameters* connection) override {
    absl::MutexLock lock(&mutex_);
    fds_.push_back(connection->fd);
  }
  size_t Await(size_t count) {
    absl::MutexLock lock(&mutex_);
    const auto there = [this, count]() ABSL_SHARED_LOCKS_REQUIRED(mutex_) { return fds_.size() >= count; };
    mutex_.AwaitWithTimeout(absl::Condition(&there), absl::Seconds(30));
    return fds_.size();
  }
  size_t count() { return Await(0); }

 private:
  absl::Mutex mutex_;
  std::vector<int> fds_ ABSL_GUARDED_BY(mutex_);
};

class ListenerTest : public ::testing::Test {
 protected:
  void Start(const std::string& host) {
    auto listener = Listener::Open({Address{AddressScheme::kNone, host, 0}}, &guard_);
    ASSERT_TRUE(listener.ok()) << listener.status();
    listener_ = *std::move(listener);
    auto tls = std::make_unique<RecordingAcceptor>();
    auto plain = std::make_unique<RecordingAcceptor>();
    tls_ = tls.get();
    plain_ = plain.get();
    listener_->Start({std::move(tls), std::move(plain), [this](int fd, Protocol protocol) {
                        absl::MutexLock lock(&mutex_);
                        http_[fd] = protocol;
                      }});
  }
  int Connect(const std::string& host = "127.0.0.1") {
    sockaddr_in at = {};
    at.sin_family = AF_INET;
    at.sin_port = htons(static_cast<uint16_t>(listener_->ports()[0]));
    inet_pton(AF_INET, host.c_str(), &at.sin_addr);
    const int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd >= 0 && connect(fd, reinterpret_cast<const sockaddr*>(&at), sizeof(at)) != 0) {
      close(fd);
      return -1;
    }
    return fd;
  }
  void Send(int fd, const std::string& text) {
    ASSERT_EQ(write(fd, text.data(), text.size()), static_cast<ssize_t>(text.size()));
  }
  // Whether the other end has closed the connection.
  static bool IsClosed(int fd) {
    timeval timeout = {30, 0};
    setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof(timeout));
    char byte = 0;
    const ssize_t got = read(fd, &byte, 1);
    return got == 0 || (got < 0 && errno == ECONNRESET);
  }

  static constexpr size_t kConnectionsMax = 32;

  ConnectionGuard guard_{[] {
    ConnectionGuardOptions options;
    options.connections_max = kConnectionsMax;
    return options;
  }()};
  absl::Mutex mutex_;
  std::map<int, Protocol> http_ ABSL_GUARDED_BY(mutex_);
  std::unique_ptr<Listener> listener_;
  RecordingAcceptor* tls_ = nullptr;
  RecordingAcceptor* plain_ = nullptr;
};

// Returns the first message of a TLS client with this ALPN list (RFC 7301).
std::string ClientHello(const std::string& protocols) {
  const std::unique_ptr<SSL_CTX, decltype(&SSL_CTX_free)> context(SSL_CTX_new(TLS_client_method()),
                                                                  &SSL_CTX_free);
  const std::unique_ptr<SSL, decltype(&SSL_free)> client(SSL_new(context.get()), &SSL_free);
  SSL_set_alpn_protos(client.get(), reinterpret_cast<const unsigned char*>(protocols.data()),
                      static_cast<unsigned>(protocols.size()));
  SSL_set_bio(client.get(), BIO_new(BIO_s_mem()), BIO_new(BIO_s_mem()));
  SSL_connect(client.get());
  std::string hello(BIO_ctrl_pending(SSL_get_wbio(client.get())), '\0');
  BIO_read(SSL_get_wbio(client.get()), hello.data(), static_cast<int>(hello.size()));
  return hello;
}

const std::string& GrpcHello() {
  static const auto* const hello = new std::string(ClientHello("\x02h2"));
  return *hello;
}

// Splits the record into records with at most this much content. Some clients do so to pass firewalls.
std::string InRecordsOf(size_t bytes, const std::string& hello) {
  std::string records;
  for (size_t begin = 5; begin < hello.size(); begin += bytes) {
    const std::string part = hello.substr(begin, bytes);
    records += std::string("\x16\x03\x01") + static_cast<char>(part.size() >> 8) +
               static_cast<char>(part.size()) + part;
  }
  return records;
}

TEST(ProtocolTest, DependsOnTheFirstBytes) {
  const std::string preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
  const std::vector<std::pair<std::string, Protocol>> connections = {
      {preface, Protocol::kGrpc},
      {"POST / HTTP/1.1", Protocol::kHttp},
      {"*1\r\n$4\r\nPING\r\n", Protocol::kHttp},
      {"LAMPPOST-TUNNEL 1\n", Protocol::kTunnel},
      {"LOCK / HTTP/1.1", Protocol::kHttp},
      {ClientHello("\x0flamppost-tunnel"), Protocol::kTunnelTls},
      {GrpcHello(), Protocol::kGrpcTls},
      {InRecordsOf(200, GrpcHello()), Protocol::kGrpcTls},
      {ClientHello("\x02h2\x08http/1.1"), Protocol::kHttpTls},
      {ClientHello("\x08http/1.1"), Protocol::kHttpTls},
      {ClientHello(""), Protocol::kHttpTls},
      {InRecordsOf(200, ClientHello("\x02h2\x08http/1.1")), Protocol::kHttpTls},
      {"\x16 and then no TLS, but enough bytes for the length of a record", Protocol::kGrpcTls},
  };
  for (const auto& [bytes, protocol] : connections) {
    SCOPED_TRACE(absl::CHexEscape(bytes));
    EXPECT_EQ(ProtocolOf(bytes), protocol);
    // No beginning may lead to another result.
    for (size_t size = 1; size < bytes.size(); ++size) {
      const Protocol early = ProtocolOf(bytes.substr(0, size));
      EXPECT_TRUE(early == protocol || early == Protocol::kUndecided) << size;
    }
  }
}

TEST(ProtocolTest, NeedsFewAttemptsHoweverAClientSplitsItsFirstMessage) {
  std::string protocols = "\x08http/1.1";
  // In records of one byte, the message nearly reaches the listener's limit, whatever else OpenSSL offers.
  for (size_t bytes = ClientHello(protocols).size(); bytes < 2500; bytes += 3) protocols += "\x02h2";
  const std::string hello = ClientHello(protocols);
  for (const size_t record_bytes : {1, 2, 3, 7, 100, 2000, 16'000}) {
    SCOPED_TRACE(record_bytes);
    const std::string bytes = InRecordsOf(record_bytes, hello);
    int attempts = 1;
    size_t arrived = 1;
    for (; ProtocolOf(bytes.substr(0, arrived)) == Protocol::kUndecided; ++attempts) {
      arrived = BytesForDecision(bytes.substr(0, arrived));
      ASSERT_LE(arrived, bytes.size());
    }
    EXPECT_EQ(ProtocolOf(bytes.substr(0, arrived)), Protocol::kHttpTls);
    EXPECT_LT(attempts, Listener::kAttemptsMax);
  }
}

TEST_F(ListenerTest, SortsConnectionsByProtocolOnceTheirFirstMessageIsComplete) {
  Start("127.0.0.1");
  const int grpc = Connect();
  const int grpc_tls = Connect();
  const int http = Connect();
  const int https = Connect();
  const std::string hello = ClientHello("\x02h2\x08http/1.1");
  Send(https, hello.substr(0, 100));
  Send(grpc, "PR");
  Send(grpc_tls, GrpcHello());
  Send(http, "GET");
  EXPECT_EQ(tls_->Await(1), 1u);
  Send(grpc, "I *");
  EXPECT_EQ(plain_->Await(1), 1u);
  Send(https, hello.substr(100));
  absl::MutexLock lock(&mutex_);
  const auto both = [this]() ABSL_SHARED_LOCKS_REQUIRED(mutex_) { return http_.size() == 2; };
  ASSERT_TRUE(mutex_.AwaitWithTimeout(absl::Condition(&both), absl::Seconds(30)));
  EXPECT_EQ(http_.begin()->second, Protocol::kHttp);
  EXPECT_EQ(http_.rbegin()->second, Protocol::kHttpTls);
  for (const int fd : {grpc, grpc_tls, http, https}) close(fd);
  for (const auto& [fd, protocol] : http_) close(fd);
}

TEST_F(ListenerTest, ClosesConnectionsThatEndDuringTheirFirstMessage) {
  Start("127.0.0.1");
  for (const std::string& begin : {std::string("PR"), GrpcHello().substr(0, 100)}) {
    const int fd = Connect();
    Send(fd, begin);
    shutdown(fd, SHUT_WR);
    const absl::Time began = absl::Now();
    EXPECT_TRUE(IsClosed(fd));
    EXPECT_LT(absl::Now() - began, absl::Milliseconds(Listener::kSilenceMaxMs / 2));
    close(fd);
  }
}

TEST_F(ListenerTest, AcceptsConnectionsOnEveryInterface) {
  for (const char* host : {"0.0.0.0", "::"}) {
    Start(host);
    const int fd = Connect("127.0.0.2");
    ASSERT_GE(fd, 0) << host;
    Send(fd, GrpcHello());
    EXPECT_EQ(tls_->Await(1), 1u);
    close(fd);
  }
}

TEST_F(ListenerTest, AcceptsNewClientsAtTheConnectionLimit) {
  Start("127.0.0.1");
  std::vector<int> held;
  for (size_t i = 0; i < 3 * kConnectionsMax; ++i) {
    held.push_back(Connect());
    ASSERT_GE(held.back(), 0);
  }
  const int fd = Connect();
  Send(fd, GrpcHello());
  EXPECT_EQ(tls_->Await(1), 1u);
  EXPECT_TRUE(IsClosed(held[0]));
  close(fd);
  for (const int each : held) close(each);
}

TEST_F(ListenerTest, ClosesASilentConnectionAfterTheTimeLimit) {
  Start("127.0.0.1");
  const int fd = Connect();
  const absl::Time began = absl::Now();
  EXPECT_TRUE(IsClosed(fd));
  EXPECT_GE(absl::Now() - began, absl::Milliseconds(Listener::kSilenceMaxMs - 1000));
  close(fd);
}

// gRPC's own listener would not accept connections any more.
TEST_F(ListenerTest, ResumesAcceptingOnceDescriptorsAreFree) {
  Start("127.0.0.1");
  rlimit before = {};
  ASSERT_EQ(getrlimit(RLIMIT_NOFILE, &before), 0);
  std::vector<int> ends;
  for (int i = 0; i < 8; ++i) ends.push_back(socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0));
  rlimit tight = before;
  tight.rlim_cur = static_cast<rlim_t>(ends.back()) + 1;
  ASSERT_EQ(setrlimit(RLIMIT_NOFILE, &tight), 0);
  sockaddr_in at = {};
  at.sin_family = AF_INET;
  at.sin_port = htons(static_cast<uint16_t>(listener_->ports()[0]));
  inet_pton(AF_INET, "127.0.0.1", &at.sin_addr);
  for (const int fd : ends) {
    // Waits in the kernel's queue.
    ASSERT_EQ(connect(fd, reinterpret_cast<const sockaddr*>(&at), sizeof(at)), 0);
    Send(fd, GrpcHello());
  }
  EXPECT_EQ(tls_->count(), 0u);
  ASSERT_EQ(setrlimit(RLIMIT_NOFILE, &before), 0);
  EXPECT_EQ(tls_->Await(ends.size()), ends.size());
  for (const int fd : ends) close(fd);
}

TEST_F(ListenerTest, ReportsAPortInUse) {
  Start("127.0.0.1");
  const auto second =
      Listener::Open({Address{AddressScheme::kNone, "127.0.0.1", listener_->ports()[0]}}, &guard_);
  EXPECT_EQ(ErrorReason(second.status()), "PORT_IN_USE");
}

TEST_F(ListenerTest, RejectsNewConnectionsAfterStop) {
  Start("127.0.0.1");
  const int before = Connect();
  listener_->Stop();
  EXPECT_LT(Connect(), 0);
  listener_.reset();
  EXPECT_TRUE(IsClosed(before));
  close(before);
}

}  // namespace
}  // namespace lamppost
