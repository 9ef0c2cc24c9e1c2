// Small histories of one key end with the value and the expiry that docs/reference/merging.md predicts.
//
// All pairs of concurrent commands run from every start state, with every way of delivery. Histories of three
// and four commands are too many, so a fixed sample of them runs.
#include <array>
#include <deque>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "gtest/gtest.h"
#include "services/kv/core/replication/random.h"
#include "tests/merging/player.h"

namespace lamppost::merging {
namespace {

constexpr size_t kCommandsMax = 4;
constexpr uint64_t kPastShortExpiryMs = 100'000;

// The commands of which a family of histories consists.
class Repertoire {
 public:
  // Each start state is the result of two commands at A; "" stands for none. In the forms, VALUE and DELTA
  // differ for each command of a history, so that a result shows which commands have counted.
  Repertoire(const std::vector<std::array<std::string, 2>>& start_states,
             const std::vector<std::string>& forms) {
    for (const auto& texts : start_states) start_states_.push_back({Add(texts[0]), Add(texts[1])});
    for (size_t i = 0; i < kCommandsMax; ++i) {
      for (const std::string& form : forms) {
        by_position_[i].push_back(Add(absl::StrReplaceAll(
            form, {{"VALUE", absl::StrCat(1000 * (i + 1))}, {"DELTA", absl::StrCat(1 << i)}})));
      }
    }
  }

  using StartState = std::array<const Command*, 2>;
  const std::vector<StartState>& start_states() const { return start_states_; }
  const Player::Commands& At(size_t position) const { return by_position_[position]; }

 private:
  const Command* Add(const std::string& text) {
    return text.empty() ? nullptr : &commands_.emplace_back(ParseCommand(text));
  }

  std::deque<Command> commands_;
  std::vector<StartState> start_states_;
  std::array<Player::Commands, kCommandsMax> by_position_;
};

// The last three start states leave a tombstone.
const Repertoire& TextsAndCounters() {
  static const Repertoire repertoire(
      {{""},
       {"put old"},
       {"put 100"},
       {"put 100 --ttl 90s"},
       {"delete"},
       {"put 100 --ttl 1s"},
       {"incr 100 --ttl 1s"}},
      {"put VALUE", "put VALUE --ttl 60s", "put --if-absent VALUE", "delete", "incr DELTA",
       "incr DELTA --ttl 60s", "incr DELTA --ttl 1h --if-no-expiry", "expire 60s", "expire 1h", "expire 0s",
       "persist"});
  return repertoire;
}

// The last three start states leave a tombstone.
const Repertoire& MixedTypes() {
  static const Repertoire repertoire(
      {{""},
       {"put {a=100,b=200}"},
       {"map incr a 100 --ttl 90s"},
       {"set add a"},
       {"delete"},
       {"map put a 100 --ttl 1s"},
       {"put {a=100} --ttl 90s", "map del a"}},
      {"map put a VALUE", "map put b VALUE --ttl 60s", "map del a", "map del a b", "map incr a DELTA",
       "set add a", "set add b --ttl 60s", "set del a", "incr DELTA", "put {a=VALUE}", "delete", "expire 60s",
       "persist"});
  return repertoire;
}

// Few commands, so that long histories often meet in one field.
const Repertoire& Fields() {
  static const Repertoire repertoire(
      {{""}, {"put {a=100}"}, {"map put b 200", "map incr a 100"}, {"map put a 100", "map del a"}},
      {"map put a VALUE", "map put b VALUE", "map del a", "map incr a DELTA", "delete"});
  return repertoire;
}

// Commands that often write the value that the key already has.
const Repertoire& Renewals() {
  static const Repertoire repertoire(
      {{"put 7"}, {"put 7 --ttl 90s"}, {"put 6", "incr 1"}, {"put 7 --ttl 1s"}},
      {"SET 7", "SET 7 EX 60", "SET 7 EX 3600", "SET VALUE", "put 7", "delete", "incr DELTA", "expire 60s"});
  return repertoire;
}

// The nodes that still have the tombstone of the start state.
enum class Keepers { kNone, kB, kBAndC, kAll };
constexpr size_t kKeepersCount = 4;

Setting SettingFor(Keepers keepers) {
  Setting setting;
  if (keepers == Keepers::kAll) setting.tombstone_retention_ms = 3'600'000;
  return setting;
}

void Begin(Player* player, const std::vector<Repertoire::StartState>& start_states, Keepers keepers) {
  std::vector<NodeIndex> uninformed;
  if (keepers == Keepers::kB) uninformed = {1};
  if (keepers == Keepers::kBAndC) uninformed = {1, 2};
  for (const size_t step : {0, 1}) {
    Player::Commands commands;
    for (const Repertoire::StartState& start_state : start_states) commands.push_back(start_state[step]);
    player->Run(0, commands);
  }
  player->Wait(2000);
  player->Settle(uninformed);
  ASSERT_EQ(player->Tombstones(0) > 0, keepers == Keepers::kAll);
  ASSERT_EQ(player->Tombstones(1) > 0, keepers != Keepers::kNone);
  ASSERT_EQ(player->Tombstones(2) > 0, keepers >= Keepers::kBAndC);
}

// Checks again after the short expiries, which must remove no more than the model says.
void FinishAndCheck(Player* player, const Delivery& delivery) {
  player->Finish(delivery);
  player->Check();
  player->Wait(kPastShortExpiryMs);
  player->Settle();
  player->Check();
}

// A runs one command and B another, at once or after the short expiry. Only B has the start state's
// tombstone. The busy node's write has the higher timestamp.
void PlayAllPairs(const Repertoire& repertoire, const std::vector<Delivery>& deliveries, uint64_t pause_ms,
                  NodeIndex busy) {
  std::vector<Repertoire::StartState> start_states;
  Player::Commands at_a, at_b;
  for (const Repertoire::StartState& start_state : repertoire.start_states()) {
    for (const Command* first : repertoire.At(0)) {
      for (const Command* second : repertoire.At(1)) {
        start_states.push_back(start_state);
        at_a.push_back(first);
        at_b.push_back(second);
      }
    }
  }
  for (const Delivery& delivery : deliveries) {
    Player player(SettingFor(Keepers::kB), start_states.size());
    Begin(&player, start_states, Keepers::kB);
    player.MakeBusy(busy);
    player.Run(0, at_a);
    player.Wait(pause_ms);
    player.Run(1, at_b);
    FinishAndCheck(&player, delivery);
    if (::testing::Test::HasFailure()) return;
  }
}

TEST(AllPairs, AtTheSameTime) {
  PlayAllPairs(TextsAndCounters(), AllDeliveries(), 0, /*busy=*/1);
}

TEST(AllPairs, AroundAnExpiry) {
  PlayAllPairs(TextsAndCounters(), AllDeliveries(), kPastShortExpiryMs, /*busy=*/1);
}

TEST(AllPairs, AroundAnExpiryWithTheHigherTimestampFirst) {
  PlayAllPairs(TextsAndCounters(), AllDeliveries(), kPastShortExpiryMs, /*busy=*/0);
}

// The three tests share the deliveries, to save time. Each gets every grouping in two orders.
std::vector<Delivery> ThirdOfDeliveries(size_t third) {
  const std::vector<Delivery> all = AllDeliveries();
  std::vector<Delivery> deliveries;
  for (size_t i = third; i < all.size(); i += 3) deliveries.push_back(all[i]);
  return deliveries;
}

TEST(AllPairsWithMaps, AtTheSameTime) {
  PlayAllPairs(MixedTypes(), ThirdOfDeliveries(0), 0, /*busy=*/1);
}

TEST(AllPairsWithMaps, AroundAnExpiry) {
  PlayAllPairs(MixedTypes(), ThirdOfDeliveries(1), kPastShortExpiryMs, /*busy=*/1);
}

TEST(AllPairsWithMaps, AroundAnExpiryWithTheHigherTimestampFirst) {
  PlayAllPairs(MixedTypes(), ThirdOfDeliveries(2), kPastShortExpiryMs, /*busy=*/0);
}

TEST(AllPairsWithRenewals, AtTheSameTimeAndAroundAnExpiry) {
  PlayAllPairs(Renewals(), ThirdOfDeliveries(0), 0, /*busy=*/1);
  PlayAllPairs(Renewals(), ThirdOfDeliveries(1), kPastShortExpiryMs, /*busy=*/0);
}

class Sample : public ::testing::TestWithParam<int> {
 protected:
  static constexpr size_t kHistoriesPerSchedule = 140;

  size_t Draw(size_t bound) { return kv::SplitMix64(&random_) % bound; }

  // Draws what happens before a command.
  void PlayInterlude(Player* player) {
    for (size_t steps = Draw(5); steps > 0; --steps) {
      const NodeIndex from = Draw(kNodes);
      const NodeIndex to = (from + 1 + Draw(kNodes - 1)) % kNodes;
      const size_t choice = Draw(16);
      if (choice < 7) {
        player->Push(from, to);
      } else if (choice < 10) {
        player->CatchUp(from, to);
      } else if (choice < 13) {
        player->Wait(kPastShortExpiryMs);
      } else if (choice < 15) {
        player->MakeBusy(from);
      } else {
        player->Settle({from});
      }
    }
  }

  void PlaySchedule(const Repertoire& repertoire, const Delivery& delivery) {
    const auto keepers = static_cast<Keepers>(Draw(kKeepersCount));
    Setting setting = SettingFor(keepers);
    if (Draw(2) == 0) setting.clock = kv::ClockKind::kHybrid;
    // This node sees a short expiry as soon as another node has set it.
    if (Draw(4) == 0) setting.wall_offsets_ms[1 + Draw(2)] = 70'000;
    Player player(setting, kHistoriesPerSchedule);
    std::vector<Repertoire::StartState> start_states;
    for (size_t i = 0; i < kHistoriesPerSchedule; ++i)
      start_states.push_back(repertoire.start_states()[i % repertoire.start_states().size()]);
    Begin(&player, start_states, keepers);
    Player::Commands commands(kHistoriesPerSchedule);
    const size_t length = Draw(4) == 0 ? kCommandsMax - 1 : kCommandsMax;
    for (size_t position = 0; position < length; ++position) {
      if (position > 0) PlayInterlude(&player);
      const Player::Commands& choices = repertoire.At(position);
      for (const Command*& command : commands) command = choices[Draw(choices.size())];
      player.Run(Draw(kNodes), commands);
    }
    if (Draw(2) == 0) PlayInterlude(&player);
    FinishAndCheck(&player, delivery);
  }

  void PlaySchedules(const Repertoire& repertoire, size_t count) {
    const std::vector<Delivery> deliveries = AllDeliveries();
    for (size_t i = 0; i < count && !HasFailure(); ++i)
      PlaySchedule(repertoire, deliveries[i % deliveries.size()]);
  }

  uint64_t random_ = GetParam();
};

TEST_P(Sample, OfThreeAndFourCommands) {
  PlaySchedules(TextsAndCounters(), 90);
}

TEST_P(Sample, OfMixedTypes) {
  PlaySchedules(MixedTypes(), 30);
}

TEST_P(Sample, OfFields) {
  PlaySchedules(Fields(), 30);
}

TEST_P(Sample, OfRenewals) {
  PlaySchedules(Renewals(), 30);
}

INSTANTIATE_TEST_SUITE_P(Seeds, Sample, ::testing::Range(0, 4));

}  // namespace
}  // namespace lamppost::merging
