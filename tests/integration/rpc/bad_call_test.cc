// Every invalid call gets a precise error, and the server keeps working.
#include <limits>
#include <string>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "gmock/gmock.h"
#include "gtest/gtest.h"
#include "services/common/error.h"
#include "tests/integration/rpc/testing/functions_directory.h"
#include "tests/integration/rpc/testing/rpc_server.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

using ::testing::HasSubstr;

constexpr char kId[] = "6f1c2a30-5b1d-4c8e-9f00-0123456789ab";

class CallValidationTest : public ::testing::Test {
 protected:
  void SetUp() override { ASSERT_OK(server_.Start()); }
  void TearDown() override {
    // The server still works.
    const absl::StatusOr<rpc::v1::CallResponse> good =
        client_->Call(NewRequestId(), "add", R"({"a":1,"b":2})");
    ASSERT_TRUE(good.ok()) << good.status();
    EXPECT_EQ(TextOf(good->outcome()), "3");
    EXPECT_TRUE(server_.process()->IsRunning());
  }

  // Expects this error, and a clock that has advanced since the previous one.
  void Expect(const absl::StatusOr<rpc::v1::CallResponse>& response, absl::StatusCode code,
              const std::string& reason, const std::string& words = "") {
    EXPECT_EQ(response.status().code(), code) << response.status();
    EXPECT_EQ(ErrorReason(response.status()), reason) << response.status();
    EXPECT_THAT(std::string(response.status().message()), HasSubstr(words));
    ASSERT_TRUE(client_->error_clock().has_value());
    EXPECT_GT(client_->error_clock()->counter, clock_);
    clock_ = client_->error_clock()->counter;
  }

  RpcServer server_;
  RpcClient* const client_ = server_.client();
  uint64_t clock_ = 0;
};

TEST_F(CallValidationTest, RejectsInvalidAndExpiredRequestIds) {
  constexpr auto kInvalid = absl::StatusCode::kInvalidArgument;
  Expect(client_->Call("", "add", "{}"), kInvalid, "REQUEST_ID_MISSING", "choose one");
  for (const std::string& id : {std::string("two words"), std::string("caf\xc3\xa9"), std::string(65, 'i'),
                                std::string("00000000-0000-0000-0000-000000000000")}) {
    Expect(client_->Call(id, "add", "{}"), kInvalid, "REQUEST_ID_INVALID");
  }
  // Version 7 ids carry a time. These are from 1970 and from the year 2554.
  Expect(client_->Call("00000000-0001-7000-8000-000000000001", "add", R"({"a":1,"b":2})"),
         absl::StatusCode::kFailedPrecondition, "REQUEST_ID_EXPIRED");
  Expect(client_->Call("10c5a9b6-0000-7000-8000-000000000001", "add", R"({"a":1,"b":2})"),
         absl::StatusCode::kOutOfRange, "REQUEST_ID_FROM_THE_FUTURE");
}

TEST_F(CallValidationTest, RejectsUnknownAndMissingMethods) {
  Expect(client_->Call(kId, "ad", R"({"a":1,"b":2})"), absl::StatusCode::kNotFound, "FUNCTION_UNKNOWN",
         "add");
  Expect(client_->Call(kId, "", "{}"), absl::StatusCode::kInvalidArgument, "METHOD_MISSING");
  // A rejected call did not run, so its id is still free.
  EXPECT_EQ(TextOf(client_->Call(kId, "add", R"({"a":1,"b":2})")->outcome()), "3");
}

TEST_F(CallValidationTest, RejectsInvalidParams) {
  constexpr auto kInvalid = absl::StatusCode::kInvalidArgument;
  Expect(client_->Call(kId, "add", R"({"a":"x","b":2})"), kInvalid, "PARAMS_INVALID", "a");
  Expect(client_->Call(kId, "add", R"({"a":1})"), kInvalid, "PARAMS_INVALID", "b");
  Expect(client_->Call(kId, "add", R"({"a":1,"b":2,"c":3})"), kInvalid, "PARAMS_INVALID", "c");
  rpc::v1::CallRequest request = MakeCall(kId, "echo", "{}");
  google::protobuf::Value* value = &(*request.mutable_params()->mutable_fields())["a"];
  for (int i = 0; i < 40; ++i) value = &(*value->mutable_struct_value()->mutable_fields())["a"];
  value->set_number_value(1);
  Expect(client_->Call(request), kInvalid, "PARAMS_TOO_DEEP");
  const std::string large(2 << 20, 'x');
  Expect(client_->Call(kId, "echo", absl::StrCat(R"({"value":")", large, R"("})")), kInvalid,
         "PARAMS_TOO_LARGE");
  request = MakeCall(kId, "add", R"({"a":1,"b":2})");
  (*request.mutable_params()->mutable_fields())["a"].set_number_value(
      std::numeric_limits<double>::quiet_NaN());
  Expect(client_->Call(request), kInvalid, "PARAMS_NOT_JSON");
  request = MakeCall(kId, "add", R"({"a":1,"b":2})");
  request.mutable_clock()->set_counter(std::numeric_limits<uint64_t>::max());
  Expect(client_->Call(request), absl::StatusCode::kOutOfRange, "CLOCK_TOO_FAR_AHEAD");
}

TEST_F(CallValidationTest, RejectsAReusedRequestId) {
  ASSERT_TRUE(client_->Call(kId, "add", R"({"a":1,"b":2})").ok());
  Expect(client_->Call(kId, "add", R"({"a":1,"b":3})"), absl::StatusCode::kInvalidArgument,
         "REQUEST_ID_REUSED");
  Expect(client_->Call(kId, "sum", R"({"numbers":[1]})"), absl::StatusCode::kInvalidArgument,
         "REQUEST_ID_REUSED");
  const absl::StatusOr<rpc::v1::CallResponse> replay = client_->Call(kId, "add", R"({"b":2,"a":1})");
  ASSERT_TRUE(replay.ok());
  EXPECT_TRUE(replay->replayed());
}

TEST_F(CallValidationTest, RejectsFaultsIfTheyAreDisabled) {
  EXPECT_EQ(ErrorReason(client_->AddFault(rpc::v1::FAULT_KIND_CRASH, 1, 0, 1)), "FAULTS_DISABLED");
}

class FunctionFailureTest : public ::testing::Test {
 protected:
  // Calls the function and returns the outcome.
  rpc::v1::Outcome OutcomeOf(const std::string& function, const std::string& params = "{}") {
    const absl::StatusOr<rpc::v1::CallResponse> response =
        server_.client()->Call(NewRequestId(), function, params);
    EXPECT_TRUE(response.ok()) << function << ": " << response.status();
    return response.ok() ? response->outcome() : rpc::v1::Outcome();
  }

  FunctionsDirectory functions_;
  RpcServer server_{{"--functions-dir", functions_.path()}};
};

TEST_F(FunctionFailureTest, OutcomeContainsTheReasonForEachFailure) {
  functions_.AddShell("text", "echo no JSON");
  functions_.AddShell("large", "head -c 3000000 /dev/zero | tr '\\0' 1");
  functions_.AddShell("exits", "echo no table; echo sorry >&2; exit 7");
  functions_.AddShell("dies", "kill -9 $$");
  functions_.AddShell("silent", "cat >/dev/null");
  functions_.AddShell("hangs", "sleep 100", R"("time_limit":"300ms",)");
  functions_.AddShell("reports",
                      R"(echo '{"error":{"reason":"OUT_OF_STOCK","message":"none left"}}'; exit 1)");
  functions_.AddShell("vanishes", "echo 1");
  ASSERT_OK(server_.Start());
  EXPECT_EQ(TextOf(OutcomeOf("text")), "error RESULT_NOT_JSON");
  EXPECT_EQ(TextOf(OutcomeOf("large")), "error RESULT_TOO_LARGE");
  const rpc::v1::Outcome exits = OutcomeOf("exits");
  EXPECT_EQ(TextOf(exits), "error EXIT_CODE");
  EXPECT_EQ(exits.error().exit_code(), 7);
  EXPECT_THAT(exits.error().error_output(), HasSubstr("sorry"));
  EXPECT_EQ(exits.error().output(), "no table\n");
  const rpc::v1::Outcome dies = OutcomeOf("dies");
  EXPECT_EQ(TextOf(dies), "error SIGNAL");
  EXPECT_EQ(dies.error().signal(), 9);
  EXPECT_EQ(TextOf(OutcomeOf("silent")), "error RESULT_NOT_JSON");
  const rpc::v1::Outcome hangs = OutcomeOf("hangs");
  EXPECT_EQ(TextOf(hangs), "error TIME_LIMIT");
  EXPECT_THAT(hangs.error().message(), HasSubstr("time_limit"));
  const rpc::v1::Outcome reports = OutcomeOf("reports");
  EXPECT_EQ(TextOf(reports), "error OUT_OF_STOCK");
  EXPECT_EQ(reports.error().message(), "none left");
  EXPECT_EQ(TextOf(OutcomeOf("vanishes")), "1");
  std::filesystem::remove(functions_.path() + "/vanishes.sh");
  // Before the server notices the removal, the program fails to start. Afterwards the function is unknown.
  const absl::StatusOr<rpc::v1::CallResponse> gone = server_.client()->Call(NewRequestId(), "vanishes", "{}");
  EXPECT_THAT(ErrorReason(gone.status()),
              ::testing::AnyOf("RUN_NOT_STARTED", "FUNCTION_UNUSABLE", "FUNCTION_UNKNOWN"));
}

TEST_F(FunctionFailureTest, InvalidManifestDisablesOnlyItsFunctionUntilFixed) {
  functions_.AddShell("good", "echo 1");
  functions_.Write("broken.json", "{");
  functions_.Write("odd.json", R"({"name":"odd","description":"","command":["./good.sh"],"colour":"red"})");
  functions_.Write("missing.json", R"({"name":"missing","description":"","command":["./nothing"]})");
  ASSERT_OK(server_.Start());
  EXPECT_EQ(TextOf(OutcomeOf("good")), "1");
  const absl::StatusOr<rpc::v1::ListFunctionsResponse> list = server_.client()->ListFunctions();
  ASSERT_TRUE(list.ok());
  std::string problems;
  for (const rpc::v1::FunctionProblem& problem : list->problems()) {
    absl::StrAppend(&problems, problem.file(), ": ", problem.message(), "\n");
  }
  EXPECT_THAT(problems, HasSubstr("broken.json: "));
  EXPECT_THAT(problems, HasSubstr("colour"));
  EXPECT_THAT(problems, HasSubstr("/nothing: No such file"));
  EXPECT_EQ(list->problems_size(), 3) << problems;

  functions_.AddShell("broken", "echo 2");
  EXPECT_OK(WaitFor("the repaired function", absl::Seconds(10), [&] {
    const auto response = server_.client()->Call(NewRequestId(), "broken", "{}");
    return response.ok() && TextOf(response->outcome()) == "2";
  }));
}

}  // namespace
}  // namespace lamppost::testing
