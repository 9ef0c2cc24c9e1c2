// A busy cluster is reported as healthy, and a dead node is reported soon. Needs an otherwise idle machine.
#include <atomic>
#include <iostream>
#include <string>
#include <thread>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "gtest/gtest.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/health_reports.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

constexpr int kWritesPerSecond = 2000;

// Sends single puts at a fixed rate, in equal shares to the nodes, until it is destroyed.
class PacedLoad {
 public:
  explicit PacedLoad(const std::vector<std::string>& addresses) {
    for (int i = 0; i < kWriters; ++i)
      writers_.emplace_back([this, i, address = addresses[i % addresses.size()]] { Write(i, address); });
  }
  ~PacedLoad() {
    stopped_ = true;
    for (std::thread& writer : writers_) writer.join();
  }

  double WritesPerSecond() const { return written_ / absl::ToDoubleSeconds(absl::Now() - began_); }

 private:
  static constexpr int kWriters = 40;  // Each has 20 ms for a write.

  // The writes of all writers are numbered, and each is due at the time of its number.
  void Write(int writer, const std::string& address) {
    KvClient client(address);
    for (int number = writer; !stopped_; number += kWriters) {
      absl::SleepFor(began_ + absl::Seconds(number) / kWritesPerSecond - absl::Now());
      if (client.Put(absl::StrCat("load/", number), std::string(100, 'v')).ok()) ++written_;
    }
  }

  const absl::Time began_ = absl::Now();
  std::atomic<bool> stopped_{false};
  std::atomic<int> written_{0};
  std::vector<std::thread> writers_;
};

TEST(HealthUnderLoad, IsInSyncUntilANodeIsKilled) {
  Cluster cluster({});
  ASSERT_OK(cluster.StartAll());
  const std::vector<std::string> ids = cluster.ids();
  for (const std::string& id : ids) ASSERT_OK(WaitInSync(*cluster.node(id)));

  const PacedLoad load({cluster.node("A")->address(), cluster.node("B")->address()});
  for (size_t sample = 0; sample < 100; ++sample) {
    absl::SleepFor(absl::Milliseconds(200));
    EXPECT_EQ(ShownHealth(*cluster.node(ids[sample % ids.size()])), "in sync") << "sample " << sample;
  }
  const double rate = load.WritesPerSecond();
  EXPECT_GT(rate, 0.98 * kWritesPerSecond) << "the machine is too slow or too busy for this test";

  const absl::Time killed = absl::Now();
  ASSERT_OK(KillAndWaitForReports(&cluster));
  const absl::Duration until_reported = absl::Now() - killed;
  EXPECT_LT(until_reported, absl::Seconds(5));
  std::cout << rate << " writes a second; the killed node was reported after " << until_reported << "\n";
}

}  // namespace
}  // namespace lamppost::testing
