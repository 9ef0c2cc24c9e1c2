#include "services/common/networks.h"

#include <gtest/gtest.h>

namespace lamppost {
namespace {

TEST(NetworksTest, ContainsTheAddressesWithItsPrefixes) {
  const Networks networks = Networks::Parse("172.17.3.1/12, 10.0.0.4,fd00::/9,localhost").value();
  for (const char* ip : {"172.16.0.0", "172.31.255.255", "::ffff:172.17.0.2", "10.0.0.4", "fd7f::1%eth0"})
    EXPECT_TRUE(networks.Contains(ip)) << ip;
  for (const char* ip : {"172.32.0.0", "10.0.0.5", "fd80::1", "::10.0.0.4", "", "name"})
    EXPECT_FALSE(networks.Contains(ip)) << ip;
  EXPECT_EQ(networks.Text(), "10.0.0.4/32,172.16.0.0/12,fd00::/9");
}

TEST(NetworksTest, LocalhostAddsNoNetworkAndAnywhereAll) {
  EXPECT_FALSE(Networks::Parse("localhost")->Contains("10.0.0.1"));
  EXPECT_TRUE(Networks::Parse("anywhere")->Contains("10.0.0.1"));
  EXPECT_TRUE(Networks::Parse("anywhere")->Contains("2001:db8::1"));
  EXPECT_FALSE(Networks::Parse("0.0.0.0/0")->Contains("2001:db8::1"));
}

TEST(NetworksTest, RejectsNamesAndWrongPrefixes) {
  for (const char* text :
       {"", "example.com", "10.0.0", "10", "10.0.0.0/", "10.0.0.0/33", "10.0.0.0/-1", "::/129", "::1,"})
    EXPECT_FALSE(Networks::Parse(text).ok()) << text;
}

}  // namespace
}  // namespace lamppost
