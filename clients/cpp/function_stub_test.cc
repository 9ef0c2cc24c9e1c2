#include "clients/cpp/function_stub.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "services/common/error.h"

namespace lamppost::client {
namespace {

TEST(CheckServersTest, RejectsAnEmptyListAndADnsAddressAmongOthers) {
  EXPECT_TRUE(CheckServers(*ParseAddresses("dns:///a:1")).ok());
  EXPECT_TRUE(CheckServers(*ParseAddresses("a:1,b:2")).ok());
  EXPECT_EQ(ErrorReason(CheckServers(*ParseAddresses("dns:///a:1,b:2"))), "BAD_ADDRESS");
  EXPECT_EQ(ErrorReason(CheckServers({})), "BAD_ADDRESS");
}

TEST(ServerOfPeerTest, ReturnsTheAddressOfASinglePeer) {
  EXPECT_EQ(ServerOfPeer("ipv4:10.0.0.1:5000"), "10.0.0.1:5000");
  EXPECT_EQ(ServerOfPeer("ipv6:[::1]:5000"), "[::1]:5000");
  EXPECT_EQ(ServerOfPeer("ipv6:%5B::1%5D:5000"), "[::1]:5000");
  EXPECT_EQ(ServerOfPeer("ipv6:[::ffff:10.0.0.1]:5000"), "10.0.0.1:5000");
  EXPECT_EQ(ServerOfPeer("ipv6:[::ffff:0:10.0.0.1]:5000"), "[::ffff:0:10.0.0.1]:5000");
  EXPECT_EQ(ServerOfPeer("ipv4:10.0.0.1:5000,10.0.0.2:5000"), "");
  EXPECT_EQ(ServerOfPeer("dns:///name:5000"), "");
  EXPECT_EQ(ServerOfPeer(""), "");
}

}  // namespace
}  // namespace lamppost::client
