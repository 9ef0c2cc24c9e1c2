#include "services/kv/server/calls/witness_record.h"

#include <gtest/gtest.h>

#include <string>

namespace lamppost::kv {
namespace {

TEST(WitnessRecordTest, RecognisesOnlyConditionalWritesOfARecord) {
  const auto request_of = [](const std::string& key, const std::string& text) {
    v1::PutRequest request;
    request.set_key(key);
    request.mutable_value()->set_text(text);
    request.mutable_condition()->set_exists(false);
    return request;
  };
  const std::string store = std::string(32, 'n') + "/0123456789abcdef";
  EXPECT_TRUE(IsWitnessWrite(request_of("lamppost/witness/shop", "")));
  EXPECT_TRUE(IsWitnessWrite(request_of("lamppost/witness/shop", store + " " + store)));
  EXPECT_FALSE(IsWitnessWrite(request_of("shop", store)));
  EXPECT_FALSE(IsWitnessWrite(request_of("lamppost/witness/", store)));
  EXPECT_FALSE(IsWitnessWrite(request_of("lamppost/witness/shop", "A\r\nloading:0")));
  EXPECT_FALSE(IsWitnessWrite(request_of("lamppost/witness/shop", std::string(1000, 'x'))));
  v1::PutRequest unconditional = request_of("lamppost/witness/shop", store);
  unconditional.clear_condition();
  EXPECT_FALSE(IsWitnessWrite(unconditional));
}

}  // namespace
}  // namespace lamppost::kv
