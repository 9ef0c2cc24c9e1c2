#include "services/rpc/storage/etcd_store.h"

#include <string>
#include <vector>

#include "gtest/gtest.h"
#include "services/common/error.h"
#include "services/rpc/core/testing/request_ids.h"

namespace lamppost::rpc {
namespace {

TEST(EtcdAddressTest, ParsesAListOfEndpoints) {
  const auto address = ParseEtcdEndpoints("etcd://one:2379,10.0.0.2:2380,[::1]:1");
  ASSERT_TRUE(address.ok()) << address.status();
  ASSERT_EQ(address->endpoints.size(), 3u);
  EXPECT_EQ(address->endpoints[0].HostPort(), "one:2379");
  EXPECT_EQ(address->endpoints[1].HostPort(), "10.0.0.2:2380");
  EXPECT_EQ(address->endpoints[2].HostPort(), "[::1]:1");
  EXPECT_EQ(address->name, "default");
}

TEST(EtcdAddressTest, ParsesTheFleetName) {
  EXPECT_EQ(ParseEtcdEndpoints("etcd://one:2379/blue-1.x_y")->name, "blue-1.x_y");
  EXPECT_EQ(ParseEtcdEndpoints("etcd://one:2379/")->name, "default");
  EXPECT_TRUE(ParseEtcdEndpoints("etcd://one:2379/" + std::string(63, 'n')).ok());
}

TEST(EtcdAddressTest, RejectsInvalidAddresses) {
  const std::string long_name(64, 'n');
  for (const std::string& text :
       {std::string(""), std::string("one:2379"), std::string("etcd:"), std::string("etcd://"),
        std::string("etcd:///name"), std::string("etcd://one"), std::string("etcd://one:2379,"),
        std::string("etcd://http://one:2379"), std::string("etcd://one:2379/a/b"),
        std::string("etcd://one:2379/a b"), "etcd://one:2379/" + long_name, std::string("etcd://one:0")}) {
    const auto address = ParseEtcdEndpoints(text);
    EXPECT_EQ(ErrorReason(address.status()), "BAD_ADDRESS") << text;
  }
}

TEST(EtcdAddressTest, DetectsEtcdAddresses) {
  EXPECT_TRUE(IsEtcdAddress("etcd://one:2379"));
  EXPECT_TRUE(IsEtcdAddress("etcd:/one"));
  EXPECT_FALSE(IsEtcdAddress("rocksdb"));
  EXPECT_FALSE(IsEtcdAddress("/var/lib/etcd"));
}

using Numbers = std::vector<uint64_t>;

using testing::Id;

class OperationOrderTest : public ::testing::Test {
 protected:
  void Add(uint64_t number, StoreOperation operation) { order_.Add({number, std::move(operation)}); }
  // Begins all operations that may begin. Returns their numbers, which equal their tickets, because both
  // count from 1.
  Numbers Begin() {
    Numbers numbers;
    while (const auto begun = order_.Begin()) {
      EXPECT_EQ(begun->ticket, begun->operation.number);
      numbers.push_back(begun->ticket);
    }
    return numbers;
  }

  OperationOrder order_{4};
};

TEST_F(OperationOrderTest, RunsOperationsOnTheSameIdInOrder) {
  Add(1, CreateRecord{Id(1), ""});
  Add(2, ReplaceRecord{Id(1), 1, ""});
  Add(3, GetRecord{Id(2)});
  Add(4, GetRecord{Id(1)});
  EXPECT_EQ(Begin(), (Numbers{1, 3}));
  order_.Done(3);
  EXPECT_EQ(Begin(), Numbers());
  order_.Done(1);
  EXPECT_EQ(Begin(), (Numbers{2}));
  order_.Done(2);
  EXPECT_EQ(Begin(), (Numbers{4}));
  order_.Done(4);
  EXPECT_TRUE(order_.empty());
}

TEST_F(OperationOrderTest, DelaysAnOperationUntilAllItsIdsAreFree) {
  Add(1, CreateRecord{Id(1), ""});
  Add(2, CreateRecord{Id(2), ""});
  Add(3, ExpireRecords{0, {{Id(1), 1}, {Id(2), 1}, {Id(1), 2}}});
  Add(4, CreateRecord{Id(2), ""});
  EXPECT_EQ(Begin(), (Numbers{1, 2}));
  order_.Done(1);
  EXPECT_EQ(Begin(), Numbers());
  order_.Done(2);
  EXPECT_EQ(Begin(), (Numbers{3}));
  order_.Done(3);
  EXPECT_EQ(Begin(), (Numbers{4}));
}

TEST_F(OperationOrderTest, StartsOperationsWithoutAnIdImmediately) {
  Add(1, CreateRecord{Id(1), ""});
  Add(2, ScanRecords{});
  Add(3, ReserveClock{1});
  Add(4, ReserveClock{2});
  EXPECT_EQ(Begin(), (Numbers{1, 2, 3, 4}));
}

TEST_F(OperationOrderTest, LimitsConcurrentOperations) {
  for (uint8_t i = 1; i <= 6; ++i) Add(i, GetRecord{Id(i)});
  EXPECT_EQ(Begin(), (Numbers{1, 2, 3, 4}));
  EXPECT_EQ(order_.in_progress(), 4u);
  order_.Done(2);
  EXPECT_EQ(Begin(), (Numbers{5}));
}

}  // namespace
}  // namespace lamppost::rpc
