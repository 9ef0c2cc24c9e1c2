#include "services/kv/server/calls/batch_screen.h"

#include <gtest/gtest.h>

#include <string>

#include "lamppost/kv/v1/kv_service.pb.h"
#include "services/common/error.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/server/codec/codec.h"

namespace lamppost::kv {
namespace {

constexpr uint64_t kScreenMemoryBytes = uint64_t{64} << 20;

// Returns the reason of the error, or an empty string.
std::string ScreenBytes(const google::protobuf::Descriptor* type, const std::string& bytes) {
  const grpc::Slice slice(bytes);
  return ErrorReason(BatchScreen(kScreenMemoryBytes).Check(type, grpc::ByteBuffer(&slice, 1)));
}

// Makes the request large enough to be screened.
template <typename Request>
std::string ScreenRequest(Request request) {
  request.mutable_clock()->set_counter(1);
  request.mutable_clock()->set_node_id(std::string(BatchScreen::kUnscreenedBytesMax, 'n'));
  return ScreenBytes(Request::descriptor(), request.SerializeAsString());
}

template <typename Request>
void ExpectLimitOnOperations() {
  Request request;
  for (size_t i = 0; i < kOperationsMax; ++i) request.add_operations()->mutable_put()->set_key("k");
  EXPECT_EQ(ScreenRequest(request), "");
  request.add_operations();
  EXPECT_EQ(ScreenRequest(request), "BATCH_TOO_LARGE");
}

TEST(BatchScreenTest, LimitsTheOperations) {
  ExpectLimitOnOperations<v1::WriteRequest>();
  ExpectLimitOnOperations<v1::BulkWriteRequest>();
}

TEST(BatchScreenTest, AddsUpTheNamesOfAllOperations) {
  v1::WriteRequest request;
  v1::UpdateMapOperation* const map = request.add_operations()->mutable_update_map();
  v1::UpdateSetOperation* const set = request.add_operations()->mutable_update_set();
  v1::Elements* const loaded = request.add_operations()->mutable_load()->mutable_elements();
  for (size_t i = 0; i < kNamesMax / 4; ++i) {
    (*map->mutable_put())[std::to_string(i)].set_text("v");
    (*map->mutable_increment())[std::to_string(i)] = 1;
    set->add_add("member");
    // The fields of a stream's entry are no names.
    (*loaded->add_elements()->mutable_value()->mutable_map()->mutable_fields())["field"].set_text("v");
  }
  EXPECT_EQ(ScreenRequest(request), "");
  set->add_remove("member");
  EXPECT_EQ(ScreenRequest(request), "BATCH_TOO_LARGE");
}

TEST(BatchScreenTest, LimitsTheNamesOfASingleUpdate) {
  v1::UpdateMapRequest map;
  v1::UpdateSetRequest set;
  for (size_t i = 0; i < kNamesMax; ++i) {
    map.add_remove("field");
    set.add_add("member");
  }
  EXPECT_EQ(ScreenRequest(map) + ScreenRequest(set), "");
  map.add_remove("field");
  set.add_add("member");
  EXPECT_EQ(ScreenRequest(map), "BATCH_TOO_LARGE");
  EXPECT_EQ(ScreenRequest(set), "BATCH_TOO_LARGE");
}

TEST(BatchScreenTest, LimitsTheElementsOfPutsByTheMemory) {
  v1::PutRequest put;
  for (uint64_t i = CommandBytesMax(kScreenMemoryBytes) / VersionMemoryBytes(0, 0); i > 0; --i)
    put.mutable_value()->mutable_set()->add_members("member");
  EXPECT_EQ(ScreenRequest(put), "");
  v1::WriteRequest write;
  *write.add_operations()->mutable_put()->mutable_value() = put.value();
  (*write.add_operations()->mutable_put()->mutable_value()->mutable_map()->mutable_fields())["field"]
      .set_text("v");
  EXPECT_EQ(ScreenRequest(write), "BATCH_TOO_LARGE");
  put.mutable_value()->mutable_set()->add_members("member");
  EXPECT_EQ(ScreenRequest(put), "BATCH_TOO_LARGE");
}

TEST(BatchScreenTest, LeavesMalformedRequestsToTheParser) {
  for (const char byte : {'\x00', '\x0b', '\x12', '\xff'})
    EXPECT_EQ(
        ScreenBytes(v1::PutRequest::descriptor(), std::string(2 * BatchScreen::kUnscreenedBytesMax, byte)),
        "");
  const std::string truncated =
      "\x12\xff\xff\xff\x07" + std::string(2 * BatchScreen::kUnscreenedBytesMax, '\x78');
  EXPECT_EQ(ScreenBytes(v1::WriteRequest::descriptor(), truncated), "");
}

}  // namespace
}  // namespace lamppost::kv
