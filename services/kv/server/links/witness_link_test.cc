#include "services/kv/server/links/witness_link.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <functional>
#include <string>

#include "services/kv/server/calls/witness_record.h"

namespace lamppost::kv {
namespace {

// Returns why a fit witness is unfit after the change.
std::string UnfitAfter(const std::function<void(v1::StatusResponse*)>& change) {
  v1::StatusResponse status;
  status.set_node_id("W");
  status.set_cluster("shop");
  status.set_incarnation(1);
  status.set_shape(v1::SHAPE_WITNESS);
  change(&status);
  return std::string(CheckFitAsWitness(status, {"shop", "A", {"B"}}).message());
}

TEST(WitnessLinkTest, AcceptsOnlyAThirdNodeThatRunsAsAWitness) {
  using ::testing::HasSubstr;
  EXPECT_EQ(UnfitAfter([](auto*) {}), "");
  EXPECT_THAT(UnfitAfter([](auto* status) { status->set_node_id("A"); }), HasSubstr("this node itself"));
  EXPECT_THAT(UnfitAfter([](auto* status) { status->set_node_id("B"); }), HasSubstr("is a member"));
  EXPECT_THAT(UnfitAfter([](auto* status) { status->add_peers(); }), HasSubstr("has the members"));
  EXPECT_THAT(UnfitAfter([](auto* status) { status->set_shape(v1::SHAPE_CLUSTER); }),
              HasSubstr("--as-witness"));
  EXPECT_THAT(UnfitAfter([](auto* status) { status->set_write_refusal(v1::WRITE_REFUSAL_DISK_FULL); }),
              HasSubstr("is full"));
  EXPECT_THAT(UnfitAfter([](auto* status) { status->set_damage("a block"); }), HasSubstr("corrupt"));
  EXPECT_THAT(UnfitAfter([](auto* status) { status->set_incarnation(0); }), HasSubstr("starting"));
}

TEST(WitnessLinkTest, RecognisesAPairByItsNameItsAddressesAndItsSecret) {
  const std::string key = RegistrationKey("shop", {"a:8000", "b:8000"}, "secret");
  EXPECT_EQ(RegistrationKey("shop", {"https://B:8000", "https://a:8000"}, "secret"), key);
  EXPECT_NE(RegistrationKey("shop", {"a:8000", "b:8001"}, "secret"), key);
  EXPECT_NE(RegistrationKey("shop", {"a:8000", "b:8000"}, "other"), key);
  EXPECT_NE(RegistrationKey("blog", {"a:8000", "b:8000"}, "secret"), key);

  v1::PutRequest request;
  request.set_key(key);
  request.mutable_value()->set_text("");
  request.mutable_condition()->set_exists(false);
  EXPECT_TRUE(IsWitnessWrite(request));
}

TEST(WitnessLinkTest, FindsTheCauseInAMessageOfGrpc) {
  EXPECT_STREQ(CauseOfUnavailability("Failed to connect to remote host: Connection refused"),
               "connection refused");
  EXPECT_STREQ(CauseOfUnavailability("DNS resolution failed for w:8000"), "name not found");
  EXPECT_STREQ(CauseOfUnavailability("Socket closed"), nullptr);
}

}  // namespace
}  // namespace lamppost::kv
