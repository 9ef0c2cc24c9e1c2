#include "services/server/http/json_request.h"

#include <gmock/gmock.h>
#include <google/protobuf/util/message_differencer.h>
#include <google/protobuf/util/type_resolver_util.h>
#include <gtest/gtest.h>

#include <memory>
#include <set>
#include <string>
#include <utility>

#include "absl/strings/str_cat.h"
#include "lamppost/kv/v1/admin_service.pb.h"
#include "lamppost/kv/v1/kv_service.pb.h"
#include "lamppost/rpc/v1/fault_service.pb.h"
#include "lamppost/rpc/v1/function_service.pb.h"
#include "services/common/json_text.h"

namespace lamppost {
namespace {

using ::testing::HasSubstr;

class JsonRequestTest : public ::testing::Test {
 protected:
  template <typename Request>
  absl::StatusOr<std::string> Translate(const std::string& text) {
    absl::StatusOr<ParsedJson> request = ParseRequestObject(text);
    if (!request.ok()) return request.status();
    return RequestFromJson(*std::move(request), *Request::descriptor(), types_.get(), {});
  }
  std::string MistakeIn(const std::string& call) {
    return std::string(Translate<rpc::v1::CallRequest>(call).status().message());
  }
  template <typename Request>
  void ExpectTheResultOfTheLibrary(const std::string& text) {
    Request expected;
    ASSERT_TRUE(google::protobuf::util::JsonStringToMessage(text, &expected).ok()) << text;
    const absl::StatusOr<std::string> bytes = Translate<Request>(text);
    ASSERT_TRUE(bytes.ok()) << bytes.status();
    Request request;
    ASSERT_TRUE(request.ParseFromString(*bytes));
    EXPECT_TRUE(google::protobuf::util::MessageDifferencer::Equals(request, expected))
        << text << request.DebugString();
  }

  const std::unique_ptr<google::protobuf::util::TypeResolver> types_{
      google::protobuf::util::NewTypeResolverForDescriptorPool(
          kTypeUrlPrefix, google::protobuf::DescriptorPool::generated_pool())};
};

TEST_F(JsonRequestTest, AgreesWithTheLibrary) {
  for (const char* params :
       {"{}", "null", R"({"a":[1,-2.5e3,null,true,"\"\u0000é",[],{}],"":{"b":[[{"c":0}]]}})",
        R"({"large":9007199254740992,"larger":123456789012345678901234567890.0})"}) {
    ExpectTheResultOfTheLibrary<rpc::v1::CallRequest>(absl::StrCat(
        R"({"request_id":"r","params":)", params, R"(,"clock":{"counter":18446744073709551615}})"));
  }
  ExpectTheResultOfTheLibrary<kv::v1::WriteRequest>(R"({"replicas":2e0,"operations":[
      {"put":{"key":"\ud83d\ude00","value":{"data":"AP8="},"ttl":"1.5s"}},
      {"increment":{"key":"n","delta":-9223372036854775808,"expiresAt":"2030-01-01T00:00:00Z"}}]})");
}

TEST_F(JsonRequestTest, RejectsIntegersThatTheLibraryWouldRound) {
  for (const char* number : {"9007199254740993", "-9007199254740993", "123456789012345678901234567890"}) {
    const std::string mistake = MistakeIn(absl::StrCat(R"({"params":{"a":[{"b":)", number, "}]}}"));
    EXPECT_NE(mistake.find("would be rounded"), std::string::npos) << number << ": " << mistake;
  }
}

TEST_F(JsonRequestTest, RejectsRareFormsThatTheLibraryWouldChange) {
  for (const auto& [members, mistake] : {
           std::pair(R"("delta":9007199254740993.0)", "would be rounded"),
           std::pair(R"("delta":"-9.007199254740993e15")", "would be rounded"),
           std::pair(R"("expires_at":"2030-02-30T00:00:00Z")", "not a valid time"),
           std::pair(R"("expires_at":"2030-01-01T00:00:00Z","expiresAt":"2031-01-01T00:00:00Z")",
                     "same field"),
       }) {
    const std::string text = absl::StrCat(R"({"operations":[{"increment":{"key":"n",)", members, "}}]}");
    EXPECT_THAT(std::string(Translate<kv::v1::WriteRequest>(text).status().message()), HasSubstr(mistake));
  }
}

TEST_F(JsonRequestTest, LimitsTheDepthOutsideOfStrings) {
  const auto nested = [](size_t arrays) {
    return absl::StrCat(R"({"params":{"]\\":)", std::string(arrays, '['), std::string(arrays, ']'), "}}");
  };
  EXPECT_EQ(MistakeIn(nested(kRequestJsonDepthMax - 2)), "");
  EXPECT_EQ(MistakeIn(nested(kRequestJsonDepthMax - 1)), "it is nested more than 64 levels deep");
  EXPECT_EQ(MistakeIn(absl::StrCat(R"({"method":"\")", std::string(100, '['), R"("})")), "");
  // The library accepts single quotes, so it would see the arrays.
  EXPECT_THAT(MistakeIn(absl::StrCat(R"({"params":{'"':)", std::string(100, '['))),
              HasSubstr("syntax error"));
}

TEST_F(JsonRequestTest, LimitsTheNumberOfValues) {
  std::string call = R"({"params":{"a":[)";
  for (size_t i = 0; i < kRequestJsonValuesMax; ++i) call += "1,";
  EXPECT_EQ(MistakeIn(call + "1]}}"), "it has more than 500000 values");
}

TEST_F(JsonRequestTest, RejectsARepeatedMember) {
  EXPECT_EQ(MistakeIn(R"({"method":"a","method":"b"})"), R"(an object has the member "method" twice)");
  EXPECT_EQ(MistakeIn(R"({"params":{"l":[{"a":{"b":1},"\u0061":2}]}})"),
            R"(an object has the member "a" twice)");
  EXPECT_EQ(MistakeIn(R"({"method":"a:b","params":{"method":[{"a":1},{"a":2}],"\":":0}})"), "");
}

TEST_F(JsonRequestTest, DescribesMistakes) {
  EXPECT_THAT(MistakeIn(R"({"method":})"), ::testing::StartsWith("parse error at line 1, column 11"));
  EXPECT_THAT(MistakeIn(R"({"params":{"a":1e999}})"), HasSubstr("number overflow"));
  EXPECT_THAT(MistakeIn(R"({"metod":"a"})"), HasSubstr("metod"));
  EXPECT_EQ(MistakeIn(R"({"params":[{}]})"), "params must be an object");
  EXPECT_EQ(MistakeIn("[{}]"), "it must be an object");
  EXPECT_EQ(MistakeIn(std::string("{}\0x", 4)), "it contains a NUL byte");
}

// Adds the names of all fields of the type Struct that a message can contain.
void FindStructFields(const google::protobuf::Descriptor& type, const std::string& path,
                      std::set<std::string>* found) {
  for (int i = 0; i < type.field_count(); ++i) {
    const google::protobuf::FieldDescriptor& field = *type.field(i);
    if (field.message_type() == nullptr || field.is_map()) continue;
    if (field.message_type()->file() == google::protobuf::Struct::descriptor()->file()) {
      found->insert(absl::StrCat(path, field.name(), ": ", field.message_type()->name()));
    } else {
      FindStructFields(*field.message_type(), absl::StrCat(path, field.name(), "."), found);
    }
  }
}

// The library translates maps in quadratic time if their names collide.
TEST_F(JsonRequestTest, LimitsTheMembersOfAnObject) {
  std::string object = R"({"0":0)";
  for (int i = 1; i <= 1000; ++i) absl::StrAppend(&object, ",\"", i, "\":0");
  object += "}";
  EXPECT_THAT(MistakeIn(R"({"clock":[)" + object + "]}"), HasSubstr("more than 1000 members"));
}

// The library would translate any other Struct.
TEST_F(JsonRequestTest, TheOnlyStructsOfRequestsAreAtTheTopLevel) {
  std::set<std::string> found;
  for (const auto* message : {kv::v1::PutRequest::descriptor(), kv::v1::AddMemberRequest::descriptor(),
                              rpc::v1::CallRequest::descriptor(), rpc::v1::AddFaultRequest::descriptor()}) {
    const google::protobuf::ServiceDescriptor& service = *message->file()->service(0);
    for (int i = 0; i < service.method_count(); ++i)
      FindStructFields(*service.method(i)->input_type(), "", &found);
  }
  EXPECT_THAT(found, ::testing::ElementsAre("params: Struct"));
}

}  // namespace
}  // namespace lamppost
