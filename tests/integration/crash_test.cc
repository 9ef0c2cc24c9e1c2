// kill -9 at any moment loses no acknowledged write, and no timestamp is ever used twice.
#include <atomic>
#include <map>
#include <mutex>
#include <random>
#include <set>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"
#include "services/common/clock_proto.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

constexpr int kKeysPerWriter = 40;

// Records all acknowledged writes.
class AcknowledgedWrites {
 public:
  void Add(const std::string& key, const std::string& text, const Timestamp& version) {
    std::lock_guard<std::mutex> lock(mutex_);
    ++count_;
    if (!versions_.insert(version).second) duplicates_.push_back(ToString(version));
    auto& [newest, newest_text] = newest_[key];
    if (newest < version) {
      newest = version;
      newest_text = text;
    }
  }

  // Expects that every key has its newest acknowledged value, or one with a higher version.
  void ExpectKept(KvClient* client) const {
    for (const auto& [key, promised] : newest_) {
      const auto got = client->Get(key);
      ASSERT_OK(got.status());
      const Timestamp version = FromProto(got->version());
      EXPECT_FALSE(version < promised.first) << key << " has version " << ToString(version) << ", but "
                                             << ToString(promised.first) << " was acknowledged";
      if (version == promised.first) {
        EXPECT_EQ(got->value().text(), promised.second) << key;
      }
    }
  }

  void ExpectUniqueVersions() const { EXPECT_TRUE(duplicates_.empty()) << duplicates_.front(); }
  int count() const {
    std::lock_guard<std::mutex> lock(mutex_);
    return count_;
  }

 private:
  mutable std::mutex mutex_;
  int count_ = 0;
  std::set<Timestamp> versions_;
  std::vector<std::string> duplicates_;
  std::map<std::string, std::pair<Timestamp, std::string>> newest_;
};

// Writes continuously at one node, with a request id for each write. Retries a write until it is
// acknowledged. Half of the keys are its own, and half are shared by all writers.
class Writer {
 public:
  Writer(int number, std::string address, AcknowledgedWrites* acknowledged)
      : number_(number),
        client_(address, absl::Seconds(2)),
        acknowledged_(acknowledged),
        thread_([this] { Run(); }) {}
  ~Writer() { Join(); }

  void Join() {
    stopped_ = true;
    if (thread_.joinable()) thread_.join();
  }

 private:
  void Run() {
    std::mt19937 random(static_cast<unsigned>(number_));
    for (int i = 0; !stopped_; ++i) {
      const int k = static_cast<int>(random() % kKeysPerWriter);
      const std::string owner = k % 2 == 0 ? absl::StrCat("w", number_) : "shared";
      WriteUntilAcknowledged(absl::StrCat(owner, "-", k), absl::StrCat("w", number_, "-", i));
    }
  }

  void WriteUntilAcknowledged(const std::string& key, const std::string& text) {
    while (!stopped_) {
      const auto put = client_.Put(key, text, text);
      if (put.ok()) return acknowledged_->Add(key, text, FromProto(put->version()));
      ASSERT_TRUE(put.status().code() == absl::StatusCode::kUnavailable ||
                  put.status().code() == absl::StatusCode::kDeadlineExceeded)
          << put.status();
      absl::SleepFor(absl::Milliseconds(5));
    }
  }

  const int number_;
  KvClient client_;
  AcknowledgedWrites* const acknowledged_;
  std::atomic<bool> stopped_{false};
  std::thread thread_;
};

// In each round, kills a node at a random moment and restarts it.
void RunRounds(const std::string& durability, int rounds, unsigned seed) {
  SCOPED_TRACE(absl::StrCat("seed ", seed));
  ClusterOptions options;
  options.flags = {"--durability", durability};
  Cluster cluster(options);
  ASSERT_OK(cluster.StartAll());
  AcknowledgedWrites acknowledged;
  {
    std::vector<std::unique_ptr<Writer>> writers;
    int number = 0;
    for (int i = 0; i < 2; ++i) {
      for (const std::string& id : cluster.ids()) {
        writers.push_back(std::make_unique<Writer>(++number, cluster.node(id)->address(), &acknowledged));
      }
    }
    std::mt19937 random(seed);
    const std::vector<std::string> ids = cluster.ids();
    for (int round = 0; round < rounds; ++round) {
      Node* victim = cluster.node(ids[random() % ids.size()]);
      const int already = acknowledged.count();
      ASSERT_OK(WaitFor("writes to be acknowledged", absl::Seconds(20),
                        [&] { return acknowledged.count() > already + static_cast<int>(random() % 100); }));
      absl::SleepFor(absl::Microseconds(random() % 50000));  // A random moment.
      victim->Kill();
      ASSERT_OK(victim->Start());
    }
  }
  EXPECT_OK(cluster.WaitConverged());
  acknowledged.ExpectUniqueVersions();
  for (const std::string& id : cluster.ids()) acknowledged.ExpectKept(cluster.client(id));
  ::testing::Test::RecordProperty("acknowledged", acknowledged.count());
}

TEST(Crash, LosesNoWriteWithSyncDurability) {
  RunRounds("sync", 8, std::random_device()());
}

TEST(Crash, LosesNoWriteWithIntervalDurability) {
  RunRounds("interval", 6, std::random_device()());
}

// With all nodes down at once, no node can restore what another has lost.
TEST(Crash, LosesNoWriteWhenAllNodesCrashAtOnce) {
  for (const std::string durability : {"sync", "interval"}) {
    ClusterOptions options;
    options.flags = {"--durability", durability};
    Cluster cluster(options);
    ASSERT_OK(cluster.StartAll());
    AcknowledgedWrites acknowledged;
    {
      std::vector<std::unique_ptr<Writer>> writers;
      int number = 0;
      for (const std::string& id : cluster.ids()) {
        writers.push_back(std::make_unique<Writer>(++number, cluster.node(id)->address(), &acknowledged));
      }
      for (int round = 0; round < 2; ++round) {
        const int already = acknowledged.count();
        ASSERT_OK(WaitFor("writes to be acknowledged", absl::Seconds(20),
                          [&] { return acknowledged.count() > already + 200; }));
        for (const std::string& id : cluster.ids()) cluster.node(id)->Kill();
        for (const std::string& id : cluster.ids()) ASSERT_OK(cluster.node(id)->Launch());
        for (const std::string& id : cluster.ids()) ASSERT_OK(cluster.node(id)->WaitServing());
      }
    }
    EXPECT_OK(cluster.WaitConverged());
    acknowledged.ExpectUniqueVersions();
    for (const std::string& id : cluster.ids()) acknowledged.ExpectKept(cluster.client(id));
  }
}

// Kills the node repeatedly while it starts. It must start even if the previous start was interrupted.
TEST(Crash, NodeStartsAfterCrashesDuringStartup) {
  Cluster cluster({});
  ASSERT_OK(cluster.StartAll());
  ASSERT_OK(cluster.client("A")->Fill("k", 5000, "v"));
  std::mt19937 random(11);
  for (int round = 0; round < 15; ++round) {
    cluster.node("A")->Kill();
    ASSERT_OK(cluster.node("A")->Launch());
    absl::SleepFor(absl::Milliseconds(random() % 150));  // A random moment.
  }
  cluster.node("A")->Kill();
  ASSERT_OK(cluster.node("A")->Start());
  ASSERT_OK(cluster.WaitConverged());
  EXPECT_EQ(cluster.client("A")->Status()->keys(), 5000u);
}

}  // namespace
}  // namespace lamppost::testing
