#include "tests/integration/chaos/long/workload.h"

#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"

namespace lamppost::chaos {
namespace {

using Findings = std::vector<std::string>;

// A workload and a single store in memory, in simulated time.
class World {
 public:
  // Carries out a step, or pretends to. Returns the answer, or none for an error.
  using Behavior = std::function<std::optional<Answer>(const Step&)>;

  World() {
    for (int epoch = 0; epoch < 5; ++epoch) EXPECT_EQ(Epoch(), Findings());
  }

  Answer Apply(const Step& step) {
    const absl::Time expiry = now_ + absl::Milliseconds(step.ttl_ms);
    const bool found = keys.contains(step.key);
    switch (step.verb) {
      case Verb::kLogin:
        keys[step.key] = {step.value, {}, expiry};
        break;
      case Verb::kRenew:
        if (found) keys[step.key].expires_at = expiry;
        break;
      case Verb::kLogout:
        keys.erase(step.key);
        break;
      case Verb::kRead:
        return {found, found ? keys[step.key].text : ""};
      case Verb::kIncrement:
        keys[step.key].text = absl::StrCat((found ? std::stoll(keys[step.key].text) : 0) + step.delta);
        break;
      case Verb::kPutField:
      case Verb::kAdd:
        keys[step.key].fields[step.field] = step.value;
        break;
      case Verb::kDeleteField:
      case Verb::kRemove:
        keys[step.key].fields.erase(step.field);
        if (keys[step.key].fields.empty()) keys.erase(step.key);
        break;
    }
    return {found};
  }

  // Runs 40 seconds and a checkpoint. Without a behavior, the store is correct.
  Findings Epoch(const Behavior& behavior = nullptr) {
    for (int i = 0; i < 400; ++i) {
      now_ += absl::Milliseconds(100);
      std::erase_if(keys, [this](const auto& entry) { return entry.second.expires_at <= now_; });
      const Step step = workload_.Next(now_);
      const std::optional<Answer> answer = behavior ? behavior(step) : Apply(step);
      if (answer) workload_.Acknowledge(step, *answer, now_);
    }
    Findings findings = workload_.TakeWrongReads();
    for (const std::string& difference : Check()) findings.push_back(difference);
    workload_.Settle({keys, now_, now_});
    return findings;
  }

  Findings Check() const { return workload_.Check({keys, now_, now_}); }
  // Whether the key has a value that lasts beyond the epoch.
  bool Lasts(const std::string& key) const {
    return keys.contains(key) && keys.at(key).expires_at > now_ + absl::Seconds(45);
  }

  std::map<std::string, StoredValue> keys;

 private:
  absl::Time now_ = absl::FromUnixSeconds(1'000'000);
  LongWorkload workload_{{.sessions = 200, .counters = 5, .maps = 10}, /*seed=*/1};
};

TEST(LongWorkload, AcceptsFailedWritesWithAndWithoutAnEffect) {
  World world;
  int steps = 0;
  const World::Behavior unreliable = [&](const Step& step) -> std::optional<Answer> {
    ++steps;
    if (steps % 5 == 0) return std::nullopt;
    const Answer answer = world.Apply(step);
    if (steps % 5 == 1) return std::nullopt;
    return answer;
  };
  for (int epoch = 0; epoch < 20; ++epoch) EXPECT_EQ(world.Epoch(unreliable), Findings());
}

TEST(LongWorkload, FindsOneLostWriteOfEachKind) {
  for (Verb verb : {Verb::kLogin, Verb::kRenew, Verb::kLogout, Verb::kIncrement, Verb::kPutField,
                    Verb::kDeleteField, Verb::kAdd, Verb::kRemove}) {
    World world;
    std::string victim;
    const Findings findings = world.Epoch([&](const Step& step) -> std::optional<Answer> {
      // A logout would make the lost renewal irrelevant.
      if (step.key == victim && step.verb == Verb::kLogout) return std::nullopt;
      const bool needs_session = verb == Verb::kRenew || verb == Verb::kLogout;
      if (step.verb != verb || !victim.empty() || (needs_session && !world.Lasts(step.key)))
        return world.Apply(step);
      victim = step.key;
      return Answer{true};
    });
    ASSERT_EQ(findings.size(), 1u) << "verb " << static_cast<int>(verb);
    EXPECT_TRUE(findings[0].starts_with(victim)) << findings[0];
  }
}

TEST(LongWorkload, FindsALostIncrementThatFailedIncrementsOutweigh) {
  World world;
  const Findings findings = world.Epoch([&](const Step& step) -> std::optional<Answer> {
    if (step.key != "counter:0") return world.Apply(step);
    if (step.delta == 1) return Answer{};
    world.Apply(step);
    return std::nullopt;
  });
  EXPECT_EQ(findings.size(), 1u);
}

TEST(LongWorkload, FindsAnIncrementThatCountsTwice) {
  World world;
  const Findings findings = world.Epoch([&](const Step& step) {
    if (step.key == "counter:0" && step.delta == 4) world.Apply(step);
    return world.Apply(step);
  });
  EXPECT_EQ(findings.size(), 1u);
}

TEST(LongWorkload, FindsWrongReads) {
  for (const Answer& wrong : {Answer{false}, Answer{true, "another session"}}) {
    World world;
    EXPECT_NE(
        world.Epoch([&](const Step& step) { return step.verb == Verb::kRead ? wrong : world.Apply(step); }),
        Findings());
  }
}

TEST(LongWorkload, FindsKeysThatVanishOrReturnAfterACheckpoint) {
  World world;
  const std::map<std::string, StoredValue> old = world.keys;
  ASSERT_EQ(world.Epoch(), Findings());
  const std::map<std::string, StoredValue> correct = world.keys;
  for (const auto& [key, stored] : correct) {
    if (!world.Lasts(key)) continue;
    world.keys.erase(key);
    EXPECT_NE(world.Check(), Findings()) << key;
    world.keys[key] = stored;
  }
  int returned = 0;
  for (const auto& [key, stored] : old) {
    if (correct.contains(key)) continue;
    ++returned;
    world.keys[key] = stored;
    EXPECT_NE(world.Check(), Findings()) << key;
    world.keys.erase(key);
  }
  EXPECT_GT(returned, 0);
}

TEST(LongWorkload, FindsAChangedExpiryOfEachKey) {
  World world;
  for (auto& [key, stored] : world.keys) {
    const absl::Time correct = stored.expires_at;
    stored.expires_at = absl::FromUnixSeconds(2'000'000);
    EXPECT_EQ(world.Check().size(), 1u) << key;
    stored.expires_at = correct;
  }
}

TEST(LongWorkload, FindsKeysAndFieldsThatNoClientHasWritten) {
  World world;
  world.keys["outsider"].text = "x";
  world.keys["map:0"].fields["outsider"] = "x";
  EXPECT_EQ(world.Check().size(), 2u);
}

}  // namespace
}  // namespace lamppost::chaos
