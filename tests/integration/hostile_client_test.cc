// Clients that send garbage to a node or exhaust its resources. The node keeps serving other clients and
// loses nothing.
#include <grpcpp/grpcpp.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <chrono>
#include <cstdlib>
#include <deque>
#include <iostream>
#include <map>
#include <memory>
#include <random>
#include <string>
#include <thread>
#include <vector>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "gtest/gtest.h"
#include "lamppost/kv/v1/kv_service.grpc.pb.h"
#include "services/common/grpc_status.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/ports.h"
#include "tests/integration/testing/tls_files.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

std::string RandomBytes(size_t count, unsigned seed) {
  std::mt19937 random(seed);
  std::string bytes(count, '\0');
  for (char& byte : bytes) byte = static_cast<char>(random());
  return bytes;
}

constexpr char kHttp2Preface[] = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

std::string BigEndian(uint32_t number) {
  return {static_cast<char>(number >> 24), static_cast<char>(number >> 16), static_cast<char>(number >> 8),
          static_cast<char>(number)};
}

std::string HttpFrame(uint32_t length, char type, const std::string& payload, char flags = 0,
                      uint32_t stream = 1) {
  return BigEndian(length).substr(1) + type + flags + BigEndian(stream) + payload;
}

// Sends all bytes unless the node closes the connection.
void SendBytes(int connection, const std::string& bytes) {
  for (size_t sent = 0; sent < bytes.size();) {
    const ssize_t count = send(connection, bytes.data() + sent, bytes.size() - sent, MSG_NOSIGNAL);
    if (count <= 0) return;
    sent += static_cast<size_t>(count);
  }
}

class MalformedTrafficTest : public ::testing::Test {
 protected:
  void SetUp() override {
    ClusterOptions options;
    options.ids = {"A"};
    cluster_ = std::make_unique<Cluster>(options);
    ASSERT_OK(cluster_->StartAll());
    ASSERT_OK(cluster_->client("A")->Put("x", "10").status());
    hash_ = cluster_->client("A")->Status()->content_hash();
  }

  void ExpectServing() {
    ASSERT_TRUE(node()->process()->IsRunning());
    KvClient fresh(node()->address());
    EXPECT_EQ(fresh.Text("x"), "10");
    EXPECT_EQ(fresh.Status()->content_hash(), hash_);
    EXPECT_TRUE(fresh.IsServing());
  }

  Node* node() { return cluster_->node("A"); }

  std::unique_ptr<Cluster> cluster_;
  std::string hash_;
};

TEST_F(MalformedTrafficTest, KeepsServingAfterMalformedStreams) {
  const std::string tls_hello =
      std::string("\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03", 11) + RandomBytes(508, 7);
  const std::vector<std::string> streams = {
      RandomBytes(1 << 20, 1),
      std::string(1 << 20, '\0'),
      tls_hello,
      "GET / HTTP/1.1\r\nHost: x\r\n\r\n",
      "*1\r\n$4\r\nPING\r\n",
      std::string(kHttp2Preface) + RandomBytes(1 << 16, 2),
      std::string(kHttp2Preface) + HttpFrame(0xffffff, 0, RandomBytes(1 << 16, 3)),  // Larger than allowed.
      // Invalid headers.
      std::string(kHttp2Preface) + HttpFrame(0, 4, "") + HttpFrame(64, 1, RandomBytes(64, 4)),
  };
  for (size_t i = 0; i < streams.size(); ++i) {
    SCOPED_TRACE(i);
    for (int round = 0; round < 5; ++round) {
      const int connection = ConnectToLoopback(node()->port());
      ASSERT_GE(connection, 0);
      SendBytes(connection, streams[i]);
      close(connection);
    }
    ExpectServing();
  }
}

TEST_F(MalformedTrafficTest, ServesClientsDespiteManyHalfOpenConnections) {
  std::vector<int> silent;
  for (int i = 0; i < 300; ++i) {
    const int connection = ConnectToLoopback(node()->port());
    ASSERT_GE(connection, 0);
    if (i % 2 == 0) SendBytes(connection, std::string(kHttp2Preface).substr(0, 10));
    silent.push_back(connection);
  }
  ExpectServing();
  for (int connection : silent) close(connection);
  ExpectServing();
}

TEST_F(MalformedTrafficTest, RepeatedAttacksDoNotLeakMemory) {
  const std::string attack = RandomBytes(1 << 16, 9);
  const auto round = [&] {
    for (int i = 0; i < 200; ++i) {
      const int connection = ConnectToLoopback(node()->port());
      ASSERT_GE(connection, 0);
      SendBytes(connection, attack);
      close(connection);
    }
  };
  round();
  const uint64_t before_bytes = node()->process()->MemoryBytes();
  for (int i = 0; i < 5; ++i) round();
  ExpectServing();
  EXPECT_LT(node()->process()->MemoryBytes(), before_bytes + (64u << 20));
}

// Returns a connection's first bytes, followed by many Gets that are cancelled at once (CVE-2023-44487).
std::string RapidResets() {
  constexpr char kData = 0, kHeaders = 1, kReset = 3, kSettings = 4;
  constexpr char kEndOfStream = 1, kAcknowledged = 1, kEndOfHeaders = 4;
  const std::map<std::string, std::string> fields = {{":authority", "x"},
                                                     {":method", "POST"},
                                                     {":path", "/lamppost.kv.v1.KvService/Get"},
                                                     {":scheme", "http"},
                                                     {"content-type", "application/grpc"},
                                                     {"te", "trailers"}};
  std::string head;  // Adds the fields to HPACK's table.
  for (const auto& [name, value] : fields)
    head +=
        std::string{0x40, static_cast<char>(name.size())} + name + static_cast<char>(value.size()) + value;
  const std::string get("\0\0\0\0\3\x12\1x", 8);
  std::string bytes =
      kHttp2Preface + HttpFrame(0, kSettings, "", 0, 0) + HttpFrame(0, kSettings, "", kAcknowledged, 0);
  for (uint32_t stream = 1; bytes.size() < (16 << 20); stream += 2) {
    bytes += HttpFrame(head.size(), kHeaders, head, kEndOfHeaders, stream);
    bytes += HttpFrame(get.size(), kData, get, kEndOfStream, stream);
    bytes += HttpFrame(4, kReset, BigEndian(8), 0, stream);
    head = "\xc3\xc2\xc1\xc0\xbf\xbe";  // Refers to the table.
  }
  return bytes;
}

TEST_F(MalformedTrafficTest, ClosesAFloodButNoOtherConnectionOfItsAddress) {
  const std::string flood = RapidResets();
  EXPECT_OK(WaitFor("the node to close a flood", absl::Seconds(200), [&] {
    const int connection = ConnectToLoopback(node()->port());
    std::thread reader([connection] {
      for (char ignored[4096]; recv(connection, ignored, sizeof(ignored), 0) > 0;) {
      }
    });
    SendBytes(connection, flood);
    shutdown(connection, SHUT_WR);
    reader.join();
    close(connection);
    return node()->Log().find("flood of frames") != std::string::npos;
  }));
  EXPECT_EQ(node()->client()->Text("x"), "10");
  ExpectServing();  // On a new connection, which has to wait.
}

TEST_F(MalformedTrafficTest, KeepsANewConnectionThatBeginsWithManyLargeRequests) {
  KvClient client(node()->address());
  std::vector<std::thread> writers;
  for (int i = 0; i < 32; ++i) {
    writers.emplace_back([&client, i] {
      // An overloaded node may reject the write, but it must not close the connection.
      client.Put(absl::StrCat("big/", i), std::string(3'000'000, 'x')).IgnoreError();
    });
  }
  for (std::thread& writer : writers) writer.join();
  EXPECT_EQ(node()->Log().find("flood of frames"), std::string::npos);
}

// Requests large pages and reads none of them.
class NonReadingClient {
 public:
  NonReadingClient(const Node& node, const KvClient::Credentials& credentials, int calls)
      : channel_(SmallWindowChannel(node.address(), credentials)),
        stub_(kv::v1::KvService::NewStub(channel_)) {
    for (int i = 0; i < calls; ++i) RequestPage();
  }
  ~NonReadingClient() {
    CancelAll();
    queue_.Shutdown();
    void* tag = nullptr;
    bool ok = false;
    while (queue_.Next(&tag, &ok)) {
    }
  }

  void RequestPage() {
    kv::v1::ScanRequest request;
    request.set_prefix("big/");
    request.set_page_bytes_max(3 << 20);
    contexts_.push_back(std::make_unique<grpc::ClientContext>());
    calls_.push_back(stub_->AsyncScan(contexts_.back().get(), request, &queue_));
    calls_.back()->ReadInitialMetadata(nullptr);
  }
  bool IsConnecting() const { return channel_->GetState(false) == GRPC_CHANNEL_CONNECTING; }
  void CancelAll() {
    for (const auto& context : contexts_) context->TryCancel();
  }
  // Uses the same connection.
  absl::Status Get(const std::string& key) {
    grpc::ClientContext context;
    context.set_deadline(std::chrono::system_clock::now() + std::chrono::seconds(2));
    kv::v1::GetRequest request;
    request.set_key(key);
    kv::v1::GetResponse response;
    return FromGrpcStatus(stub_->Get(&context, request, &response));
  }

 private:
  // Disables bandwidth probing. With it, gRPC would enlarge its receive window and buffer the responses
  // itself.
  static std::shared_ptr<grpc::Channel> SmallWindowChannel(const std::string& address,
                                                           const KvClient::Credentials& credentials) {
    grpc::ChannelArguments arguments;
    arguments.SetInt(GRPC_ARG_HTTP2_BDP_PROBE, 0);
    arguments.SetInt(GRPC_ARG_USE_LOCAL_SUBCHANNEL_POOL, 1);
    return grpc::CreateCustomChannel(
        address, credentials != nullptr ? credentials : grpc::InsecureChannelCredentials(), arguments);
  }

  const std::shared_ptr<grpc::Channel> channel_;
  const std::unique_ptr<kv::v1::KvService::Stub> stub_;
  grpc::CompletionQueue queue_;
  std::vector<std::unique_ptr<grpc::ClientContext>> contexts_;
  std::vector<std::unique_ptr<grpc::ClientAsyncResponseReader<kv::v1::ScanResponse>>> calls_;
};

// The experience of a well-behaved client during the attack.
struct ClientStats {
  std::map<std::string, std::string> acknowledged;
  int writes = 0;
  int reads = 0;
  int failures = 0;
  absl::Duration slowest;
  std::string error;  // The last one.

  template <typename Call>
  bool Try(const Call& call) {
    const absl::Time start = absl::Now();
    const absl::Status status = call();
    slowest = std::max(slowest, absl::Now() - start);
    if (status.ok()) return true;
    ++failures;
    error = status.ToString();
    return false;
  }
};

enum class Transport { kPlainText, kTls };

class ResourceExhaustionTest : public ::testing::TestWithParam<Transport> {
 protected:
  static constexpr uint64_t kMemoryBytes = uint64_t{1} << 30;

  // The node allows 512 connections with either transport, because one with TLS counts as three descriptors.
  static size_t Descriptors() { return GetParam() == Transport::kTls ? 3 * 1024 : 1024; }

  void SetUp() override {
    NodeOptions options;
    options.id = "A";
    options.launcher = {"/usr/bin/prlimit", absl::StrCat("--nofile=", Descriptors())};
    // Small memtables make the store open files all the time.
    options.flags = {"--memory-bytes-max", absl::StrCat(kMemoryBytes), "--memtable-bytes", "1048576"};
    if (GetParam() == Transport::kTls) {
      ASSERT_OK(tls_.Init({"node/A=127.0.0.1", "user/ops=admin", "user/reader=read"}));
      for (const char* flag :
           {"--tls-cert=node-A.crt", "--tls-key=node-A.key", "--tls-ca=ca.crt", "--access-file=access"}) {
        const std::vector<std::string> words = absl::StrSplit(flag, '=');
        options.flags.insert(options.flags.end(), {words[0], tls_.Path(words[1])});
      }
      options.flags.insert(options.flags.end(), {"--listen", "127.0.0.1"});
      options.credentials = tls_.WithCertificate("user-ops");
      reader_ = tls_.WithCertificate("user-reader");
      anonymous_ = tls_.WithCertificate("");
    }
    node_ = std::make_unique<Node>(std::move(options));
    ASSERT_OK(node_->Start());
    for (int i = 0; i < 4; ++i)
      ASSERT_OK(node_->client()->Put(absl::StrCat("big/", i), std::string(1 << 20, 'x')).status());
  }

  // The attacks. Each runs until `over_` is set. HoldConnections uses a separate source address.
  void HoldConnections() {
    std::deque<int> held;
    while (!over_) {
      held.push_back(ConnectToLoopback(node_->port(), "127.0.0.9"));
      if (GetParam() == Transport::kPlainText)
        SendBytes(held.back(), std::string(kHttp2Preface) + HttpFrame(0, 4, ""));
      if (held.size() <= Descriptors() + 1024) continue;
      close(held.front());
      held.pop_front();
      absl::SleepFor(absl::Milliseconds(5));
    }
    for (const int connection : held) close(connection);
  }
  // Shares its address with the honest client, so it stays within the connections that an address may keep.
  void LeaveResponsesUnread() {
    std::deque<std::unique_ptr<NonReadingClient>> readers;
    while (!over_) {
      if (readers.size() <= 150) readers.push_back(std::make_unique<NonReadingClient>(*node_, reader_, 50));
      // The connection of a channel that is destroyed during its handshake can stay open.
      if (readers.size() > 150 && !readers.front()->IsConnecting()) readers.pop_front();
      absl::SleepFor(absl::Milliseconds(10));
    }
  }
  void SendCompressedMessages() {
    kv::v1::PutRequest request;
    request.set_key("bomb");
    request.mutable_value()->set_text(std::string(64 << 20, 'x'));
    while (!over_) {
      grpc::ClientContext context;
      context.set_compression_algorithm(GRPC_COMPRESS_GZIP);
      kv::v1::PutResponse response;
      const grpc::Status status = node_->ClientWith(anonymous_)->stub()->Put(&context, request, &response);
      if (status.error_code() == grpc::StatusCode::UNIMPLEMENTED) ++refused_;
    }
  }
  // Writes over a single connection, and opens a new one for each read.
  void ReadAndWrite() {
    for (int i = 0; !is_client_done_; ++i) {
      const std::string key = absl::StrCat("k", i % 1000);
      const std::string value = absl::StrCat(i, std::string(1000, 'v'));
      if (stats_.Try([&] { return node_->client()->Put(key, value).status(); })) {
        stats_.acknowledged[key] = value;
        ++stats_.writes;
      }
      if (i % 20 == 0) {
        const auto reader = node_->ClientWith(reader_);
        stats_.reads += stats_.Try([&] { return reader->Get(key).status(); }) ? 1 : 0;
      }
      absl::SleepFor(absl::Milliseconds(2));
    }
  }

  TlsDirectory tls_;
  KvClient::Credentials reader_;
  KvClient::Credentials anonymous_;
  std::unique_ptr<Node> node_;
  std::atomic<bool> over_{false};
  std::atomic<bool> is_client_done_{false};
  std::atomic<int> refused_{0};
  ClientStats stats_;  // Belongs to the thread of ReadAndWrite until that has ended.
};

TEST_P(ResourceExhaustionTest, RejectsCallsOnAConnectionWithTooManyUnreadResponses) {
  NonReadingClient client(*node_, reader_, 20);
  // The response to Get also counts until it is read, so it may reach the limit only for a moment. Each
  // attempt therefore requests another page.
  EXPECT_OK(WaitFor("calls on the connection to be rejected", absl::Seconds(30), [&] {
    client.RequestPage();
    return ReasonOf(client.Get("big/0")) == "ANSWERS_UNREAD";
  }));
  EXPECT_OK(node_->client()->Get("big/0").status()) << "other connections must still be served";
  client.CancelAll();
  EXPECT_OK(WaitFor("the connection to be served again", absl::Seconds(30),
                    [&] { return client.Get("big/0").ok(); }));
}

// Set LAMPPOST_ATTACK_SECONDS for a longer attack.
TEST_P(ResourceExhaustionTest, ServesOtherClientsInBoundedMemoryWithoutLosingWrites) {
  const char* const text = std::getenv("LAMPPOST_ATTACK_SECONDS");
  int seconds = 5;
  ASSERT_TRUE(text == nullptr || absl::SimpleAtoi(text, &seconds)) << text;
  std::vector<std::thread> attackers;
  attackers.emplace_back([this] { HoldConnections(); });
  attackers.emplace_back([this] { LeaveResponsesUnread(); });
  attackers.emplace_back([this] { SendCompressedMessages(); });
  std::thread user([this] { ReadAndWrite(); });
  absl::SleepFor(absl::Seconds(seconds));
  EXPECT_OK(
      WaitFor("a compressed message to be rejected", absl::Seconds(60), [this] { return refused_ > 0; }));
  is_client_done_ = true;
  user.join();
  const uint64_t peak_bytes = node_->process()->PeakMemoryBytes();
  const absl::Time stopped = absl::Now();
  EXPECT_EQ(node_->Stop(absl::Seconds(30)).value_or(-1), 0);
  const absl::Duration stop = absl::Now() - stopped;
  over_ = true;
  for (std::thread& attacker : attackers) attacker.join();

  std::cout << stats_.writes << " writes and " << stats_.reads << " reads by other clients, the slowest took "
            << stats_.slowest << ", " << stats_.failures << " failed; peak memory " << (peak_bytes >> 20)
            << " MiB; " << refused_ << " compressed messages rejected; shutdown took " << stop << std::endl;
  EXPECT_EQ(stats_.failures, 0) << stats_.error;
  EXPECT_GT(stats_.writes, 0);
  EXPECT_GT(stats_.reads, 0);
  EXPECT_LT(peak_bytes, kMemoryBytes + kMemoryBytes / 2);
  ASSERT_OK(node_->Start());
  for (const auto& [key, value] : stats_.acknowledged) ASSERT_EQ(node_->client()->Text(key), value) << key;
}

INSTANTIATE_TEST_SUITE_P(Transports, ResourceExhaustionTest,
                         ::testing::Values(Transport::kPlainText, Transport::kTls));

}  // namespace
}  // namespace lamppost::testing
