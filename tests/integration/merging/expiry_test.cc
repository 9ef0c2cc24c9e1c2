// An expiry removes only what has expired, a logout stays, and counters start again after their expiry.
#include <map>
#include <string>
#include <thread>

#include "tests/integration/merging/fixture.h"
#include "tests/integration/testing/lamppost_command.h"

namespace lamppost::testing {
namespace {

using ::testing::IsEmpty;

// B writes login sessions and goes away. A renews two thirds of them, but B sees all of them expire.
class Renewals : public WithBothClocks {
 protected:
  static constexpr int kKeysPerKind = 1000;

  void SetUp() override { Start({"A", "B", "C"}, GetParam()); }

  void WriteAll(const std::string& id, const std::string& operation, const std::string& prefix,
                const std::string& fields) {
    std::string batch;
    for (int i = 0; i < kKeysPerKind; ++i)
      absl::StrAppend(&batch, "operations {", operation, " {key: '", prefix, i, "' ", fields, "}} ");
    Call(id, &Kv::Write, batch, id == "B" ? "replicas: 3" : "replicas: 2");
  }

  void ExpectRenewedKeysToSurvive(const std::function<void()>& leave,
                                  const std::function<void()>& come_back) {
    bool is_away = false;
    RunBeforeExpiry([&](absl::Time expiry) {
      if (std::exchange(is_away, true)) come_back();
      Heal();
      for (const char* prefix : {"rewritten/", "extended/", "abandoned/"})
        WriteAll("B", "put", prefix, "value {text: 'old'}" + ExpiresAt(expiry));
      leave();
      WriteAll("A", "put", "rewritten/", "value {text: 'new'}");
      WriteAll("A", "expire", "extended/", "ttl {seconds: 3600}");
    });
    come_back();
    Heal();
    for (const std::string& id : cluster_->ids()) {
      EXPECT_OK(WaitFor("the abandoned keys to be removed at " + id, kPatience,
                        [&] { return Call(id, &Kv::Status).keys() <= 2 * kKeysPerKind; }));
      std::map<std::string, int> counts;
      const std::map<std::string, std::string> everything = client(id)->Everything().value();
      for (const auto& [key, text] : everything) ++counts[key.substr(0, key.find('/')) + " " + text];
      const std::map<std::string, int> expected = {{"rewritten new", kKeysPerKind},
                                                   {"extended old", kKeysPerKind}};
      EXPECT_EQ(counts, expected) << id;
      EXPECT_EQ(TtlSeconds(id, "rewritten/0"), -1);
      EXPECT_GT(TtlSeconds(id, "extended/0"), 3000);
      EXPECT_THAT(Conflicts(id), IsEmpty());
    }
  }

  // B runs alone for several of its searches for expired values.
  void LetBSeeTheExpiry() {
    Isolate("B");
    if (!node("B")->process()->IsRunning()) ASSERT_OK(node("B")->Start());
    absl::SleepFor(absl::Milliseconds(600));
    Heal();
  }
};

TEST_P(Renewals, SurviveARestart) {
  ExpectRenewedKeysToSurvive([&] { ASSERT_OK(node("B")->Stop().status()); },
                             [&] { ASSERT_OK(node("B")->Start()); });
}

TEST_P(Renewals, SurviveACrash) {
  ExpectRenewedKeysToSurvive([&] { node("B")->Kill(); }, [&] { LetBSeeTheExpiry(); });
}

TEST_P(Renewals, SurviveACut) {
  ExpectRenewedKeysToSurvive([&] { Isolate("B"); }, [&] { LetBSeeTheExpiry(); });
}

TEST_P(Renewals, SurviveARestoreFromASnapshot) {
  std::string file;
  const auto save = [&] {
    file = NewTestPath("snapshot");
    const Finished saved = RunLamppost({"--node", node("B")->address(), "snapshot", "save", file});
    ASSERT_EQ(saved.exit_code, 0) << saved.err;
  };
  const auto restore = [&] {
    node("B")->Kill();
    node("B")->WipeDisk();
    const Finished restored = RunLamppost({"snapshot", "restore", file, "--data-dir",
                                           node("B")->data_directory(), "--id", "B", "--same-cluster"});
    ASSERT_EQ(restored.exit_code, 0) << restored.err;
    LetBSeeTheExpiry();
  };
  ExpectRenewedKeysToSurvive(save, restore);
}

INSTANTIATE_TEST_SUITE_P(Clocks, Renewals, ::testing::Values("logical", "hybrid"), ClockName);

class Expiries : public WithBothClocks {
 protected:
  void SetUp() override { Start({"A", "B"}, GetParam()); }

  kv::v1::ExpireResponse ReadAndRenew(const std::string& id, const std::string& key) {
    return Call(id, &Kv::Expire, "key: '", key, "' ttl {seconds: 3600} return_value: true");
  }
};

TEST_P(Expiries, LogoutWinsEveryRaceAgainstARenewal) {
  constexpr int kRaces = 100;
  ASSERT_OK(client("A")->Fill("login/", kRaces, "alice"));
  ASSERT_OK(cluster_->WaitConverged());
  for (const auto& [from, to] : {std::pair("A", "B"), std::pair("B", "A")})
    cluster_->link(from, to)->SetDelay(absl::Milliseconds(20));
  for (int race = 0; race < kRaces; ++race) {
    const std::string key = absl::StrCat("login/", absl::Dec(race, absl::kZeroPad6));
    // The last races are concurrent on every machine, and their renewals are the later writes.
    if (race == kRaces - 20) Isolate("B");
    std::thread logout([&] { Call(race % 2 == 0 ? "A" : "B", &Kv::Delete, "key: '", key, "'"); });
    ReadAndRenew(race % 2 == 0 ? "B" : "A", key);
    logout.join();
    if (race >= kRaces - 20) EXPECT_EQ(ReadAndRenew(race % 2 == 0 ? "B" : "A", key).value().text(), "alice");
  }
  Heal();
  for (const std::string& id : cluster_->ids()) {
    EXPECT_THAT(client(id)->Everything().value(), IsEmpty()) << id;
    EXPECT_THAT(Conflicts(id), IsEmpty()) << id;
  }
}

TEST_P(Expiries, RenewalsAtBothNodesLeaveNoConflicts) {
  Put("A", "renewed", "a", "ttl {seconds: 600} replicas: 2");
  const auto renew = [&](const std::string& id) {
    for (int i = 0; i < 100; ++i) {
      EXPECT_EQ(ReadAndRenew(id, "renewed").value().text(), "a");
      Put(id, "rewritten", "a", "ttl {seconds: 3600}");
    }
  };
  std::thread at_b(renew, "B");
  renew("A");
  at_b.join();
  ASSERT_OK(cluster_->WaitConverged());
  EXPECT_GT(TtlSeconds("B", "renewed"), 3000);
  EXPECT_THAT(Conflicts("A"), IsEmpty());
}

TEST_P(Expiries, IncrementAfterTheEdgeOfAWindowSurvivesOneBeforeIt) {
  RunBeforeExpiry([&](absl::Time edge) {
    Heal();
    Call("A", &Kv::Delete, "key: 'created' replicas: 2");
    Put("A", "existing", "10", ExpiresAt(edge) + "replicas: 2");
    Isolate("B");
    for (int i = 0; i < 10; ++i) Put("B", "other", "makes B the busier node");
    Call("B", &Kv::Increment, "key: 'existing'");
    Call("B", &Kv::Increment, "key: 'created'", ExpiresAt(edge));
  });
  for (const char* key : {"existing", "created"})
    EXPECT_EQ(Call("A", &Kv::Increment, "key: '", key, "' delta: 100 ttl {seconds: 3600}").value(), 100);
  Heal();
  ExpectEverywhere("existing", "100");
  ExpectEverywhere("created", "100");  // The increment of B has expired, although A never saw it.
  for (const char* key : {"existing", "created"}) EXPECT_GT(TtlSeconds("B", key), 3000);
  EXPECT_THAT(Conflicts("A"), IsEmpty());
}

TEST_P(Expiries, RateLimitOfABusyClientStartsAgain) {
  std::string session;
  int64_t count = 0;
  int calls = 0;
  int windows = 0;
  // The session makes each node count on from the other's result, so only an expiry lowers the count.
  EXPECT_OK(WaitFor("the counter to start again three times", kPatience, [&] {
    const auto response = Call(++calls % 2 == 0 ? "A" : "B", &Kv::Increment,
                               "key: 'limit' ttl {nanos: 500000000} if_no_expiry: true", session);
    session = Field("session", response.session());
    EXPECT_THAT(response.value(), ::testing::AnyOf(1, count + 1));
    if (response.value() < count) ++windows;
    count = response.value();
    return windows == 3;
  }));
  for (const std::string& id : cluster_->ids()) {
    EXPECT_OK(
        WaitFor("the last window to end", kPatience, [&] { return Call(id, &Kv::Status).keys() == 0; }));
    EXPECT_THAT(Conflicts(id), IsEmpty());
  }
}

INSTANTIATE_TEST_SUITE_P(Clocks, Expiries, ::testing::Values("logical", "hybrid"), ClockName);

}  // namespace
}  // namespace lamppost::testing
