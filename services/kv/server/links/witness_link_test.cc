#include "services/kv/server/links/witness_link.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <functional>
#include <string>

namespace lamppost::kv {
namespace {

// Returns why a fit witness is unfit after the change.
std::string UnfitAfter(const std::function<void(v1::StatusResponse*)>& change) {
  v1::StatusResponse status;
  status.set_node_id("W");
  status.set_cluster("shop");
  status.set_incarnation(1);
  status.set_durability("sync");
  change(&status);
  return std::string(CheckFitAsWitness(status, {"shop", "A", {"B"}}).message());
}

TEST(WitnessLinkTest, AcceptsOnlyADurableThirdNodeWithoutPeers) {
  using ::testing::HasSubstr;
  EXPECT_EQ(UnfitAfter([](auto*) {}), "");
  EXPECT_THAT(UnfitAfter([](auto* status) { status->set_node_id("A"); }), HasSubstr("this node itself"));
  EXPECT_THAT(UnfitAfter([](auto* status) { status->set_node_id("B"); }), HasSubstr("is a member"));
  EXPECT_THAT(UnfitAfter([](auto* status) { status->add_peers(); }), HasSubstr("has peers"));
  EXPECT_THAT(UnfitAfter([](auto* status) { status->set_durability("interval"); }), HasSubstr("interval"));
  EXPECT_THAT(UnfitAfter([](auto* status) { status->set_write_refusal("DISK_FULL"); }), HasSubstr("is full"));
  EXPECT_THAT(UnfitAfter([](auto* status) { status->set_damage("a block"); }), HasSubstr("damaged"));
  EXPECT_THAT(UnfitAfter([](auto* status) { status->set_incarnation(0); }), HasSubstr("starting"));
}

TEST(WitnessLinkTest, RecognisesOnlyConditionalWritesOfARecord) {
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
