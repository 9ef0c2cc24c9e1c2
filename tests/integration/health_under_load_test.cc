// A busy cluster is reported as healthy, and a dead node is reported soon.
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

constexpr double kWritesPerSecondMax = 2000;

// Sends single puts at a fixed rate, in equal shares to the nodes, until it is destroyed.
class PacedLoad {
 public:
  PacedLoad(const std::vector<std::string>& addresses, double writes_per_second)
      : interval_(absl::Seconds(1) / writes_per_second) {
    for (int i = 0; i < kWriters; ++i)
      writers_.emplace_back([this, i, address = addresses[i % addresses.size()]] { Write(i, address); });
  }
  ~PacedLoad() {
    stopped_ = true;
    for (std::thread& writer : writers_) writer.join();
  }

  double WritesPerSecond() const { return written_ / absl::ToDoubleSeconds(absl::Now() - began_); }

 private:
  static constexpr int kWriters = 40;  // Each has at least 20 ms for a write.

  // The writes of all writers are numbered, and each is due at the time of its number.
  void Write(int writer, const std::string& address) {
    KvClient client(address);
    for (int number = writer; !stopped_; number += kWriters) {
      absl::SleepFor(began_ + number * interval_ - absl::Now());
      if (client.Put(absl::StrCat("load/", number), std::string(100, 'v')).ok()) ++written_;
    }
  }

  const absl::Duration interval_;
  const absl::Time began_ = absl::Now();
  std::atomic<bool> stopped_{false};
  std::atomic<int> written_{0};
  std::vector<std::thread> writers_;
};

// Returns half of the rate that this machine manages, so that the nodes are busy but not overloaded.
double SustainableRate(const std::vector<std::string>& addresses) {
  const PacedLoad load(addresses, 2 * kWritesPerSecondMax);
  absl::SleepFor(absl::Seconds(3));
  return load.WritesPerSecond() / 2;
}

TEST(HealthUnderLoad, IsInSyncUntilANodeIsKilled) {
  Cluster cluster({});
  ASSERT_OK(cluster.StartAll());
  const std::vector<std::string> ids = cluster.ids();
  const std::vector<std::string> addresses = {cluster.node("A")->address(), cluster.node("B")->address()};
  for (const std::string& id : ids) ASSERT_OK(WaitInSync(*cluster.node(id)));
  const double planned_rate = SustainableRate(addresses);
  ASSERT_GT(planned_rate, 50) << "even the slowest machines manage many times as much";
  for (const std::string& id : ids) ASSERT_OK(WaitInSync(*cluster.node(id)));

  const PacedLoad load(addresses, planned_rate);
  for (size_t sample = 0; sample < 100; ++sample) {
    absl::SleepFor(absl::Milliseconds(200));
    EXPECT_EQ(ShownHealth(*cluster.node(ids[sample % ids.size()])), "in sync") << "sample " << sample;
  }
  const double rate = load.WritesPerSecond();
  EXPECT_GT(rate, planned_rate / 2) << "the nodes were not busy";

  const absl::Time killed = absl::Now();
  ASSERT_OK(KillAndWaitForReports(&cluster));
  const absl::Duration until_reported = absl::Now() - killed;
  EXPECT_LT(until_reported, absl::Seconds(5));
  std::cout << rate << " writes a second; the killed node was reported after " << until_reported << "\n";
}

}  // namespace
}  // namespace lamppost::testing
