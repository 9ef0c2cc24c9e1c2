#include "services/server/grpc/grpc_server.h"

#include <gmock/gmock.h>
#include <google/protobuf/text_format.h>
#include <grpcpp/create_channel.h>
#include <grpcpp/impl/client_unary_call.h>
#include <gtest/gtest.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <memory>
#include <string>
#include <thread>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "absl/synchronization/notification.h"
#include "absl/time/clock.h"
#include "grpc/health/v1/health.grpc.pb.h"
#include "reflection_v1alpha.grpc.pb.h"
#include "services/common/error.h"
#include "services/server/monitoring/library_messages.h"
#include "tests/integration/testing/ports.h"

namespace lamppost {
namespace {

using grpc::health::v1::Health;
using grpc::health::v1::HealthCheckRequest;
using grpc::health::v1::HealthCheckResponse;
using ::testing::AllOf;
using ::testing::ElementsAre;
using ::testing::HasSubstr;

Address At(const std::string& host, int port) {
  return Address{AddressScheme::kNone, host, port};
}

// Each channel has a connection of its own.
std::shared_ptr<grpc::Channel> ChannelTo(const Server& server) {
  grpc::ChannelArguments arguments;
  arguments.SetInt(GRPC_ARG_USE_LOCAL_SUBCHANNEL_POOL, 1);
  return grpc::CreateCustomChannel(absl::StrCat("127.0.0.1:", server.port()),
                                   grpc::InsecureChannelCredentials(), arguments);
}

// Serves the method /test.Slow/Call, which answers once it is released.
class SlowService final : public grpc::Service {
 public:
  SlowService() {
    AddMethod(new grpc::internal::RpcServiceMethod("/test.Slow/Call", grpc::internal::RpcMethod::NORMAL_RPC,
                                                   nullptr));
    MarkMethodCallback(0, new grpc::internal::CallbackUnaryHandler<HealthCheckRequest, HealthCheckResponse>(
                              [this](grpc::CallbackServerContext* context, const HealthCheckRequest*,
                                     HealthCheckResponse* response) {
                                response->set_status(HealthCheckResponse::SERVING);
                                auto* reactor = context->DefaultReactor();
                                thread_ = std::thread([this, reactor] {
                                  started.Notify();
                                  release.WaitForNotification();
                                  reactor->Finish(grpc::Status::OK);
                                });
                                return reactor;
                              }));
  }
  ~SlowService() override {
    if (thread_.joinable()) thread_.join();
  }

  absl::Notification started;
  absl::Notification release;

 private:
  std::thread thread_;
};

grpc::Status CallSlow(const std::shared_ptr<grpc::Channel>& channel, HealthCheckResponse* response) {
  grpc::ClientContext context;
  return grpc::internal::BlockingUnaryCall(
      channel.get(), grpc::internal::RpcMethod("/test.Slow/Call", grpc::internal::RpcMethod::NORMAL_RPC),
      &context, HealthCheckRequest(), response);
}

// A reflection stream whose requests and responses are text.
class ReflectionStream {
 public:
  explicit ReflectionStream(const std::shared_ptr<grpc::Channel>& channel)
      : stream_(
            grpc::reflection::v1alpha::ServerReflection::NewStub(channel)->ServerReflectionInfo(&context_)) {}

  // Returns the response, or "" if the stream has ended.
  std::string Query(const std::string& text) {
    Request request;
    EXPECT_TRUE(google::protobuf::TextFormat::ParseFromString(text, &request)) << text;
    stream_->Write(request);
    return Read();
  }
  grpc::Status WaitForTheEnd() {
    while (!Read().empty()) {
    }
    return stream_->Finish();
  }

 private:
  using Request = grpc::reflection::v1::ServerReflectionRequest;
  using Response = grpc::reflection::v1::ServerReflectionResponse;

  std::string Read() {
    Response response;
    return stream_->Read(&response) ? response.DebugString() : "";
  }

  grpc::ClientContext context_;
  std::unique_ptr<grpc::ClientReaderWriter<Request, Response>> stream_;
};

// Any client can make Protocol Buffers log a message for every request.
TEST(LibraryMessagesTest, LogsARepeatedMessageOnce) {
  ::testing::internal::CaptureStderr();
  SendLibraryMessagesToLog();
  for (int i = 0; i < 1000; ++i) {
    HealthCheckRequest request;
    request.set_service("\xff");
    request.SerializeAsString();  // Logs that the field is not UTF-8.
  }
  const std::string text = ::testing::internal::GetCapturedStderr();
  const std::vector<std::string> lines = absl::StrSplit(text, '\n', absl::SkipEmpty());
  ASSERT_EQ(lines.size(), 1u) << text;
  EXPECT_EQ(lines[0].find("time="), 0u) << text;
  EXPECT_THAT(lines[0], HasSubstr("not logged again for an hour"));
}

TEST(Server, ReportsEveryServiceAsHealthy) {
  SlowService slow;
  ServerOptions options;
  options.services = {{&slow, "test.Slow"}};
  Server server(options);
  ASSERT_TRUE(server.Start().ok());
  ASSERT_GT(server.port(), 0);
  const auto stub = Health::NewStub(ChannelTo(server));
  for (const char* name :
       {"", "test.Slow", "grpc.health.v1.Health", "grpc.reflection.v1alpha.ServerReflection"}) {
    HealthCheckRequest request;
    request.set_service(name);
    HealthCheckResponse response;
    grpc::ClientContext context;
    EXPECT_TRUE(stub->Check(&context, request, &response).ok()) << name;
    EXPECT_EQ(response.status(), HealthCheckResponse::SERVING) << name;
  }
}

TEST(Server, ReflectionDescribesTheServices) {
  SlowService slow;
  ServerOptions options;
  options.services = {{&slow, "test.Slow"}};
  Server server(options);
  ASSERT_TRUE(server.Start().ok());
  ReflectionStream reflection_stream(ChannelTo(server));
  EXPECT_THAT(reflection_stream.Query("list_services: ''"),
              AllOf(HasSubstr("\"grpc.health.v1.Health\""), HasSubstr("\"test.Slow\""),
                    HasSubstr("\"grpc.reflection.v1alpha.ServerReflection\"")));
  for (const char* symbol :
       {"grpc.health.v1.Health", "grpc.health.v1.Health.Watch", "grpc.reflection.v1alpha.ServerReflection"}) {
    EXPECT_THAT(reflection_stream.Query(absl::StrCat("file_containing_symbol: '", symbol, "'")),
                HasSubstr("file_descriptor_proto"))
        << symbol;
  }
  EXPECT_THAT(reflection_stream.Query("file_by_filename: 'reflection_v1alpha.proto'"),
              HasSubstr("ListServiceResponse"))
      << "the answer must include the imported files";
  EXPECT_THAT(reflection_stream.Query("all_extension_numbers_of_type: 'grpc.health.v1.HealthCheckRequest'"),
              HasSubstr("base_type_name"));
  for (const char* query : {"file_containing_symbol: 'no.Such'", "file_by_filename: 'no.proto'",
                            "file_containing_extension {containing_type: 'no.Such'}",
                            "all_extension_numbers_of_type: 'no.Such'", ""}) {
    EXPECT_THAT(reflection_stream.Query(query), HasSubstr("error_response")) << query;
  }
  EXPECT_EQ(reflection_stream.Query(absl::StrCat("host: '", std::string(5000, 'x'), "'")), "");
  EXPECT_EQ(reflection_stream.WaitForTheEnd().error_code(), grpc::StatusCode::INVALID_ARGUMENT);
}

// grpcurl keeps its stream open for as long as it runs.
TEST(Server, OpenReflectionStreamsLockOutOnlyTheirOwnConnection) {
  Server server((ServerOptions()));
  ASSERT_TRUE(server.Start().ok());
  std::vector<std::unique_ptr<ReflectionStream>> streams;
  for (int connection = 0; connection < 25; ++connection) {
    const auto channel = ChannelTo(server);
    for (int i = 0; i < StreamSlots::kOfConnectionMax; ++i) {
      streams.push_back(std::make_unique<ReflectionStream>(channel));
      ASSERT_NE(streams.back()->Query("list_services: ''"), "") << streams.size();
    }
    EXPECT_EQ(ReflectionStream(channel).WaitForTheEnd().error_code(), grpc::StatusCode::RESOURCE_EXHAUSTED);
  }
}

TEST(Server, DrainReportsNotServingAndEndsHealthStreams) {
  std::vector<std::string> order;
  ServerOptions options;
  options.on_drain = [&] { order.push_back("on_drain"); };
  Server server(options);
  ASSERT_TRUE(server.Start().ok());
  const auto channel = ChannelTo(server);
  const auto stub = Health::NewStub(channel);
  grpc::ClientContext context;
  const auto watch = stub->Watch(&context, HealthCheckRequest());
  HealthCheckResponse response;
  ASSERT_TRUE(watch->Read(&response));
  EXPECT_EQ(response.status(), HealthCheckResponse::SERVING);

  const absl::Time begin = absl::Now();
  server.Drain(60'000);
  EXPECT_LT(absl::Now() - begin, absl::Seconds(30)) << "an open stream delayed the shutdown";
  EXPECT_THAT(order, ElementsAre("on_drain"));
  ASSERT_TRUE(watch->Read(&response));
  EXPECT_EQ(response.status(), HealthCheckResponse::NOT_SERVING);
  EXPECT_FALSE(watch->Read(&response));
  EXPECT_EQ(watch->Finish().error_code(), grpc::StatusCode::UNAVAILABLE);
  server.Drain(0);
}

TEST(Server, DrainEndsIdleReflectionStreamsAtTheDeadline) {
  Server server((ServerOptions()));
  ASSERT_TRUE(server.Start().ok());
  ReflectionStream idle(ChannelTo(server));
  ASSERT_NE(idle.Query("list_services: ''"), "");
  server.Drain(50);
  EXPECT_EQ(idle.WaitForTheEnd().error_code(), grpc::StatusCode::UNAVAILABLE);
}

TEST(Server, DrainRejectsAnHttpRequestThatIsCompletedAfterTheDeadline) {
  Server server((ServerOptions()));
  ASSERT_TRUE(server.Start().ok());
  ReflectionStream idle(ChannelTo(server));
  ASSERT_NE(idle.Query("list_services: ''"), "");
  const int http = testing::ConnectToLoopback(server.port());
  const auto ask = [http](const std::string& bytes) {
    send(http, bytes.data(), bytes.size(), MSG_NOSIGNAL);
    std::string answer(25, '\0');
    answer.resize(std::max<ssize_t>(0, recv(http, answer.data(), answer.size(), MSG_WAITALL)));
    return answer;
  };
  ASSERT_EQ(ask("POST /grpc.health.v1.Health/Check HTTP/1.1\r\nContent-Type: application/json\r\n"
                "Content-Length: 2\r\nExpect: 100-continue\r\n\r\n"),
            "HTTP/1.1 100 Continue\r\n\r\n");
  std::thread drainer([&] { server.Drain(50); });
  idle.WaitForTheEnd();  // gRPC has shut down.
  // On a slow machine, the server has closed the connection by now.
  EXPECT_THAT(ask("{}"), ::testing::AnyOf(HasSubstr("HTTP/1.1 503"), ::testing::IsEmpty()));
  close(http);
  drainer.join();
}

TEST(Server, DrainWaitsForACallInFlight) {
  SlowService slow;
  ServerOptions options;
  options.services = {{&slow, "test.Slow"}};
  absl::Notification draining;
  options.on_drain = [&] { draining.Notify(); };
  Server server(options);
  ASSERT_TRUE(server.Start().ok());
  const auto channel = ChannelTo(server);
  grpc::Status status;
  HealthCheckResponse response;
  std::thread caller([&] { status = CallSlow(channel, &response); });
  slow.started.WaitForNotification();

  absl::Notification drained;
  std::thread drainer([&] {
    server.Drain(60'000);
    drained.Notify();
  });
  draining.WaitForNotification();
  EXPECT_FALSE(drained.WaitForNotificationWithTimeout(absl::Milliseconds(100)));
  slow.release.Notify();
  caller.join();
  drainer.join();
  EXPECT_TRUE(status.ok()) << status.error_message();
  EXPECT_EQ(response.status(), HealthCheckResponse::SERVING);
}

TEST(Server, DrainCancelsCallsAfterTheDeadline) {
  SlowService slow;
  ServerOptions options;
  options.services = {{&slow, "test.Slow"}};
  Server server(options);
  ASSERT_TRUE(server.Start().ok());
  const auto channel = ChannelTo(server);
  grpc::Status status;
  HealthCheckResponse response;
  std::thread caller([&] {
    status = CallSlow(channel, &response);
    slow.release.Notify();  // The call has already ended.
  });
  slow.started.WaitForNotification();
  server.Drain(50);
  caller.join();
  EXPECT_FALSE(status.ok());
}

TEST(Server, ReportsAPortInUse) {
  Server first((ServerOptions()));
  ASSERT_TRUE(first.Start().ok());
  for (const char* host : {"127.0.0.1", "localhost", "0.0.0.0"}) {
    ServerOptions options;
    options.listen = {At(host, first.port())};
    Server second(options);
    const absl::Status status = second.Start();
    EXPECT_EQ(ErrorReason(status), "PORT_IN_USE") << status;
    EXPECT_EQ(status.code(), absl::StatusCode::kFailedPrecondition);
    EXPECT_EQ(second.port(), 0);
    if (std::string(host) == "127.0.0.1") {
      EXPECT_EQ(status.message(), absl::StrCat("port ", first.port(), " on 127.0.0.1 is in use"));
    }
  }
  const int port = first.port();
  first.Drain(0);
  ServerOptions options;
  options.listen = {At("127.0.0.1", port)};
  Server next(options);
  EXPECT_TRUE(next.Start().ok()) << "the port must be free as soon as its server has ended";
}

TEST(Server, RejectsAddressesOfOtherMachines) {
  ServerOptions options;
  options.listen = {At("192.0.2.1", 0)};  // Reserved for documentation, so no machine has it.
  const absl::Status status = Server(options).Start();
  EXPECT_EQ(ErrorReason(status), "ADDRESS_NOT_HERE");
  EXPECT_THAT(std::string(status.message()), HasSubstr("192.0.2.1"));
  options.listen.clear();
  EXPECT_EQ(ErrorReason(Server(options).Start()), "BAD_ADDRESS");
}

TEST(Server, ListensAtEachAddress) {
  ServerOptions options;
  options.listen = {At("127.0.0.1", 0), At("127.0.0.2", 0)};
  Server server(options);
  ASSERT_TRUE(server.Start().ok());
  ASSERT_EQ(server.ports().size(), 2u);
  for (int i = 0; i < 2; ++i) {
    const auto stub = Health::NewStub(grpc::CreateChannel(
        absl::StrCat(options.listen[i].host, ":", server.ports()[i]), grpc::InsecureChannelCredentials()));
    grpc::ClientContext context;
    HealthCheckResponse response;
    EXPECT_TRUE(stub->Check(&context, HealthCheckRequest(), &response).ok()) << i;
  }
}

TEST(Server, RejectsMessagesOverTheLimit) {
  ServerOptions options;
  options.message_bytes_max = 1000;
  Server server(options);
  ASSERT_TRUE(server.Start().ok());
  HealthCheckRequest request;
  request.set_service(std::string(2000, 'x'));
  HealthCheckResponse response;
  grpc::ClientContext context;
  EXPECT_EQ(Health::NewStub(ChannelTo(server))->Check(&context, request, &response).error_code(),
            grpc::StatusCode::RESOURCE_EXHAUSTED);
}

HealthCheckResponse::ServingStatus HealthOf(const Server& server, const std::string& service) {
  HealthCheckRequest request;
  request.set_service(service);
  grpc::ClientContext context;
  HealthCheckResponse response;
  EXPECT_TRUE(Health::NewStub(ChannelTo(server))->Check(&context, request, &response).ok()) << service;
  return response.status();
}

// A small compressed message could expand to gigabytes before any check.
TEST(Server, RejectsCompressedMessages) {
  Server server((ServerOptions()));
  ASSERT_TRUE(server.Start().ok());
  HealthCheckResponse response;
  grpc::ClientContext context;
  context.set_compression_algorithm(GRPC_COMPRESS_GZIP);
  const grpc::Status status =
      Health::NewStub(ChannelTo(server))->Check(&context, HealthCheckRequest(), &response);
  EXPECT_EQ(status.error_code(), grpc::StatusCode::UNIMPLEMENTED);
  EXPECT_THAT(status.error_message(), HasSubstr("gzip"));
}

TEST(Server, StartsAsNotServingIfConfigured) {
  SlowService slow;
  ServerOptions options;
  options.services = {{&slow, "test.Slow"}};
  options.initial_state = ServingState::kNotServing;
  Server server(options);
  ASSERT_TRUE(server.Start().ok());
  EXPECT_EQ(HealthOf(server, ""), HealthCheckResponse::NOT_SERVING);
  EXPECT_EQ(HealthOf(server, "test.Slow"), HealthCheckResponse::NOT_SERVING);
  EXPECT_EQ(HealthOf(server, "grpc.health.v1.Health"), HealthCheckResponse::SERVING);
  server.health().Set("", ServingState::kServing);
  EXPECT_EQ(HealthOf(server, ""), HealthCheckResponse::SERVING);
}

// A node's driver starts before its server, and reports each change of state only once.
TEST(Server, KeepsAHealthStateThatWasSetBeforeStart) {
  SlowService slow;
  ServerOptions options;
  options.services = {{&slow, "test.Slow"}};
  options.initial_state = ServingState::kNotServing;
  Server server(options);
  server.health().Set("", ServingState::kServing);
  server.health().Set("test.Slow", ServingState::kServing);
  ASSERT_TRUE(server.Start().ok());
  EXPECT_EQ(HealthOf(server, ""), HealthCheckResponse::SERVING);
  EXPECT_EQ(HealthOf(server, "test.Slow"), HealthCheckResponse::SERVING);
}

}  // namespace
}  // namespace lamppost
