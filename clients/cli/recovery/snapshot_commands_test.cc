// Tests of `snapshot save` against a service that never answers, and of the commands that read a file.
#include <gmock/gmock.h>
#include <grpcpp/server.h>
#include <grpcpp/server_builder.h>
#include <gtest/gtest.h>

#include <chrono>
#include <filesystem>
#include <fstream>
#include <memory>
#include <string>
#include <thread>

#include "clients/cli/testing/run_words.h"
#include "lamppost/kv/v1/admin_service.grpc.pb.h"
#include "services/kv/snapshot/testing/sample.h"
#include "tests/integration/testing/process.h"

namespace lamppost::cli {
namespace {

using ::testing::HasSubstr;
using ::testing::Not;

class SilentAdminService final : public kv::v1::AdminService::Service {
 public:
  grpc::Status Snapshot(grpc::ServerContext* context, const kv::v1::SnapshotRequest*,
                        grpc::ServerWriter<kv::v1::SnapshotResponse>*) override {
    while (!context->IsCancelled()) std::this_thread::sleep_for(std::chrono::milliseconds(5));
    return grpc::Status::CANCELLED;
  }
};

class SnapshotCommandTest : public ::testing::Test {
 protected:
  // Writes a snapshot with two keys. One of its members has an id with a control character.
  void WriteSnapshot() {
    kv::SampleStore store;
    store.Write("x", "1");
    store.Write("y", "2");
    store.state()->version_vector.Raise({"\x1b[31m", 1}, 1);
    std::ofstream(file_, std::ios::binary) << store.File();
  }

  const std::string file_ = lamppost::testing::NewTestPath("snapshot");
  const std::string directory_ = lamppost::testing::NewTestPath("data");
};

TEST_F(SnapshotCommandTest, SaveTimesOutIfTheNodeDoesNotAnswer) {
  SilentAdminService service;
  int port = 0;
  grpc::ServerBuilder builder;
  builder.AddListeningPort("127.0.0.1:0", grpc::InsecureServerCredentials(), &port);
  builder.RegisterService(&service);
  const std::unique_ptr<grpc::Server> server = builder.BuildAndStart();
  const CommandResult result = RunWords(
      {"--node", "127.0.0.1:" + std::to_string(port), "--timeout", "300ms", "snapshot", "save", file_});
  server->Shutdown(std::chrono::system_clock::now());
  EXPECT_EQ(result.exit_code, 3);
  EXPECT_THAT(result.err, HasSubstr("DEADLINE_EXCEEDED"));
  EXPECT_THAT(result.err, Not(HasSubstr("session")));
  EXPECT_FALSE(std::filesystem::exists(file_));
}

TEST_F(SnapshotCommandTest, RawOutputOfVerifyIsTheNumberOfKeys) {
  WriteSnapshot();
  const CommandResult result = RunWords({"-o", "raw", "snapshot", "verify", file_});
  EXPECT_EQ(result.exit_code, 0) << result.err;
  EXPECT_EQ(result.out, "2\n");
}

TEST_F(SnapshotCommandTest, RestoreRejectsAnInvalidNodeIdAsAUsageError) {
  WriteSnapshot();
  EXPECT_EQ(RunWords({"snapshot", "restore", file_, "--data-dir", directory_, "--id", "no name"}).exit_code,
            2);
}

TEST_F(SnapshotCommandTest, RestoreEscapesTheIdsOfTheMembers) {
  WriteSnapshot();
  const CommandResult result =
      RunWords({"snapshot", "restore", file_, "--data-dir", directory_, "--id", "A", "--same-cluster"});
  EXPECT_EQ(result.exit_code, 0) << result.err;
  EXPECT_THAT(result.out, HasSubstr("among the members of that cluster (\\x1b[31m, A)"));
}

}  // namespace
}  // namespace lamppost::cli
