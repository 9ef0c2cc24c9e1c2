// A full disk: the node rejects writes with a reason, reads continue, and replication waits. Everything
// recovers when there is room again. tests/operations/health_test.py tests deletions and the health checks.
#include <sys/stat.h>

#include <filesystem>
#include <memory>
#include <string>

#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"
#include "services/common/enum_word.h"
#include "services/common/error.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/namespaces.h"
#include "tests/integration/testing/scrape.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

namespace fs = std::filesystem;

constexpr uint64_t kDiskBytes = uint64_t{96} << 20;
constexpr uint64_t kReserveBytes = uint64_t{24} << 20;

class DiskFull : public ::testing::Test {
 protected:
  static void SetUpTestSuite() { mounts_ = new absl::Status(EnterPrivateNamespaces(Private::kMounts)); }

  void SetUp() override {
    if (!mounts_->ok()) GTEST_SKIP() << *mounts_;
    ClusterOptions options;
    options.flags = {"--disk-reserve-bytes", absl::StrCat(kReserveBytes),
                     "--memtable-bytes",     "4194304",
                     "--metrics-port",       "0"};
    cluster_ = std::make_unique<Cluster>(options);
    const std::string& disk = cluster_->node("C")->data_directory();
    ASSERT_EQ(mkdir(disk.c_str(), 0700), 0);
    const absl::Status mounted = MountSmallDisk(disk, kDiskBytes);
    if (!mounted.ok()) GTEST_SKIP() << mounted;
    ASSERT_OK(cluster_->StartAll());
    ASSERT_OK(cluster_->client("C")->Put("before", "1").status());
    ASSERT_OK(cluster_->WaitConverged());
  }

  void TearDown() override {
    if (!cluster_) return;
    cluster_->node("C")->Kill();
    UnmountSmallDisk(cluster_->node("C")->data_directory());
  }

  std::string BallastPath() { return cluster_->node("C")->data_directory() + "/lost+found"; }

  void FillDiskLeaving(uint64_t left_bytes) { ASSERT_OK(FillDisk(BallastPath(), left_bytes)); }
  void FreeDisk() { fs::remove(BallastPath()); }

  absl::Status WaitRefusal(kv::v1::WriteRefusal refusal) {
    return WaitFor(absl::StrCat("the write refusal of C to be ", EnumWord(refusal)), absl::Seconds(20), [&] {
      const auto status = cluster_->client("C")->Status();
      return status.ok() && status->write_refusal() == refusal;
    });
  }

  static absl::Status* mounts_;
  std::unique_ptr<Cluster> cluster_;
};

absl::Status* DiskFull::mounts_ = nullptr;

TEST_F(DiskFull, RejectsWritesButServesReadsUntilThereIsSpace) {
  FillDiskLeaving(kReserveBytes / 8);
  ASSERT_OK(WaitRefusal(kv::v1::WRITE_REFUSAL_DISK_FULL));
  ASSERT_OK(WaitFor("C to notice how full it is", absl::Seconds(20), [&] {
    const auto metrics = Scrape(MetricsPortIn(cluster_->node("C")->Log()));
    return metrics.ok() && (*metrics)["lamppost_kv_disk_free_bytes"] < kReserveBytes / 4;
  }));
  const auto before = cluster_->client("C")->Status();
  const absl::Status refused = cluster_->client("C")->Put("x", "10").status();
  EXPECT_EQ(refused.code(), absl::StatusCode::kResourceExhausted) << refused;
  EXPECT_EQ(ReasonOf(refused), "DISK_FULL");
  EXPECT_TRUE(RetryDelayMs(refused).has_value());
  EXPECT_EQ(cluster_->client("C")->Text("before"), "1");
  EXPECT_OK(
      WaitFor("C to be unhealthy", absl::Seconds(20), [&] { return !cluster_->client("C")->IsServing(); }));

  // The other nodes continue, keep nothing in memory for C, and know that it lags.
  ASSERT_OK(cluster_->client("A")->Fill("missed", 5000, std::string(200, 'v')));
  ASSERT_OK(cluster_->WaitText("B", "missed004999", std::string(200, 'v'), absl::Seconds(10)));
  // A keeps trying again, so the state alternates.
  kv::v1::PeerStatus peer;
  ASSERT_OK(WaitFor("A to notice that C rejects its writes", absl::Seconds(10), [&] {
    peer = cluster_->PeerOf("A", "C");
    return peer.state() == kv::v1::PEER_STATE_REFUSED;
  }));
  EXPECT_NE(peer.detail(), "");
  EXPECT_EQ(cluster_->client("C")->Status()->content_hash(), before->content_hash());
  EXPECT_FALSE(cluster_->client("A")->Status()->converged());

  FreeDisk();
  ASSERT_OK(WaitRefusal(kv::v1::WRITE_REFUSAL_UNSPECIFIED));
  EXPECT_OK(cluster_->client("C")->Put("x", "10").status());
  ASSERT_OK(cluster_->WaitConverged());
  EXPECT_EQ(cluster_->client("C")->Status()->keys(), 5002u);
}

// Even the reserve is used up. Whatever happens to the process, no acknowledged write is lost.
TEST_F(DiskFull, LosesNoAcknowledgedWriteWhenTheReserveIsUsedUp) {
  int acknowledged = 0;
  FillDiskLeaving(1 << 20);
  // More than fits on the disk. The first writes still succeed, because the node checks the disk only
  // periodically.
  constexpr size_t kValueBytes = 20000;
  constexpr int kWrites = kDiskBytes / kValueBytes;
  while (acknowledged < kWrites &&
         cluster_->client("C")->Put(absl::StrCat("k", acknowledged), std::string(kValueBytes, 'v')).ok()) {
    ++acknowledged;
  }
  EXPECT_LT(acknowledged, kWrites);
  FreeDisk();
  cluster_->node("C")->Kill();
  ASSERT_OK(cluster_->node("C")->Start());
  ASSERT_OK(cluster_->WaitConverged());
  for (int i = 0; i < acknowledged; ++i) {
    EXPECT_TRUE(cluster_->client("C")->Text(absl::StrCat("k", i))) << i;
    EXPECT_TRUE(cluster_->client("A")->Text(absl::StrCat("k", i))) << i;
  }
}

TEST_F(DiskFull, ServesReadsAfterARestart) {
  FillDiskLeaving(kReserveBytes / 2);
  ASSERT_OK(WaitRefusal(kv::v1::WRITE_REFUSAL_DISK_FULL));
  cluster_->node("C")->Kill();
  ASSERT_OK(cluster_->node("C")->Start());
  EXPECT_OK(cluster_->WaitText("C", "before", "1", absl::Seconds(20)));
  ASSERT_OK(WaitRefusal(kv::v1::WRITE_REFUSAL_DISK_FULL));
  EXPECT_EQ(ReasonOf(cluster_->client("C")->Put("x", "10").status()), "DISK_FULL");
  FreeDisk();
  ASSERT_OK(WaitRefusal(kv::v1::WRITE_REFUSAL_UNSPECIFIED));
  EXPECT_OK(cluster_->client("C")->Put("x", "10").status());
  EXPECT_OK(cluster_->WaitConverged());
}

}  // namespace
}  // namespace lamppost::testing
