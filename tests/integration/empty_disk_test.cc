// A node that has lost its disk, or was restored from an old backup, starts a new incarnation. No writes of
// other nodes are lost.
#include <filesystem>
#include <string>

#include "gtest/gtest.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

uint64_t IncarnationOf(Cluster* cluster, const std::string& id) {
  return cluster->client(id)->Status().value().incarnation();
}

class DataLossTest : public ::testing::Test {
 protected:
  void SetUp() override {
    ASSERT_OK(cluster_.StartAll());
    for (const std::string& id : cluster_.ids()) {
      ASSERT_OK(cluster_.client(id)->Fill("from-" + id, 2000, id));
    }
    ASSERT_OK(cluster_.client("B")->Delete("from-A000000").status());
    ASSERT_OK(cluster_.WaitConverged());
  }

  void ExpectWhole(const std::string& id) {
    const auto everything = cluster_.client(id)->Everything();
    ASSERT_OK(everything.status());
    for (const std::string& writer : cluster_.ids())
      EXPECT_EQ(everything->count("from-" + writer + "001999"), 1u);
    EXPECT_EQ(everything->count("from-A000000"), 0u);
  }

  Cluster cluster_{{}};
};

TEST_F(DataLossTest, WipedNodeFillsInANewIncarnation) {
  const uint64_t incarnation_before = IncarnationOf(&cluster_, "C");
  cluster_.node("C")->Kill();
  cluster_.node("C")->WipeDisk();
  ASSERT_OK(cluster_.client("A")->Put("while away", "1").status());
  ASSERT_OK(cluster_.node("C")->Start());
  EXPECT_GT(IncarnationOf(&cluster_, "C") >> 32, incarnation_before >> 32);
  ASSERT_OK(cluster_.WaitConverged());
  ExpectWhole("C");
  EXPECT_EQ(cluster_.client("C")->Status()->keys(), 6000u);
  EXPECT_EQ(cluster_.client("C")->Text("while away"), "1");
  // The new writes reach all nodes and replace those of the previous incarnation.
  ASSERT_OK(cluster_.client("C")->Put("from-C000001", "again").status());
  EXPECT_OK(cluster_.WaitText("A", "from-C000001", "again", absl::Seconds(2)));
  EXPECT_OK(cluster_.WaitText("B", "from-C000001", "again", absl::Seconds(2)));
}

TEST_F(DataLossTest, RestoringAnOldBackupLosesNoWrites) {
  namespace fs = std::filesystem;
  const std::string backup = NewTestPath("backup");
  ASSERT_EQ(cluster_.node("C")->Stop().value(), 0);
  fs::copy(cluster_.node("C")->data_directory(), backup, fs::copy_options::recursive);
  ASSERT_OK(cluster_.node("C")->Start());
  const uint64_t incarnation_before = IncarnationOf(&cluster_, "C");
  // These writes are missing from the backup. The restored node must not use their timestamps again.
  ASSERT_OK(cluster_.client("C")->Fill("later", 500, "C"));
  ASSERT_OK(cluster_.client("C")->Put("from-C000002", "newer").status());
  ASSERT_OK(cluster_.client("A")->Delete("from-C000003").status());
  ASSERT_OK(cluster_.WaitConverged());
  const auto version = cluster_.client("A")->Get("later000499")->version();
  cluster_.node("C")->Kill();
  cluster_.node("C")->WipeDisk();
  fs::copy(backup, cluster_.node("C")->data_directory(), fs::copy_options::recursive);

  ASSERT_OK(cluster_.node("C")->Start());
  EXPECT_GT(IncarnationOf(&cluster_, "C") >> 32, incarnation_before >> 32);
  const auto fresh = cluster_.client("C")->Put("fresh", "1");
  ASSERT_OK(fresh.status());
  EXPECT_NE(fresh->version().incarnation(), version.incarnation());
  ASSERT_OK(cluster_.WaitConverged());
  ExpectWhole("C");
  for (const std::string& id : cluster_.ids()) {
    EXPECT_EQ(cluster_.client(id)->Text("later000499"), "C") << id;
    EXPECT_EQ(cluster_.client(id)->Text("from-C000002"), "newer") << id;
    EXPECT_FALSE(cluster_.client(id)->Text("from-C000003")) << id;
    EXPECT_EQ(cluster_.client(id)->Text("fresh"), "1") << id;
  }
}

TEST_F(DataLossTest, KeepsItsIncarnationAfterACrashWithoutPeers) {
  const uint64_t incarnation_before = IncarnationOf(&cluster_, "A");
  for (const std::string& id : cluster_.ids()) cluster_.node(id)->Kill();
  ASSERT_OK(cluster_.node("A")->Start());
  EXPECT_EQ(IncarnationOf(&cluster_, "A"), incarnation_before);
  EXPECT_OK(cluster_.client("A")->Put("alone", "1").status());
}

// Without a peer to ask, the node must assume that its disk may be out of date.
TEST_F(DataLossTest, StartsANewIncarnationAfterARebootWithoutPeers) {
  const uint64_t incarnation_before = IncarnationOf(&cluster_, "A");
  for (const std::string& id : cluster_.ids()) cluster_.node(id)->Kill();
  cluster_.node("A")->RebootHost();
  ASSERT_OK(cluster_.node("A")->Start());
  EXPECT_GT(IncarnationOf(&cluster_, "A") >> 32, incarnation_before >> 32);
  ASSERT_OK(cluster_.client("A")->Put("alone", "1").status());
  ASSERT_OK(cluster_.node("B")->Start());
  ASSERT_OK(cluster_.node("C")->Start());
  ASSERT_OK(cluster_.WaitConverged());
  EXPECT_EQ(cluster_.client("C")->Text("alone"), "1");
  ExpectWhole("C");
}

TEST_F(DataLossTest, RecoversWhenEachNodeLosesItsDiskInTurn) {
  for (const std::string& id : cluster_.ids()) {
    cluster_.node(id)->Kill();
    cluster_.node(id)->WipeDisk();
    ASSERT_OK(cluster_.node(id)->Start());
    ASSERT_OK(cluster_.WaitConverged());
    ExpectWhole(id);
  }
}

}  // namespace
}  // namespace lamppost::testing
