// Small histories of one key end with the value and the expiry that docs/merging.md predicts.
//
// All pairs of concurrent commands run from every start state, with every delivery. Histories of three and
// four commands are too many, so a fixed sample of them runs.
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "gtest/gtest.h"
#include "services/kv/core/random.h"
#include "tests/merging/player.h"

namespace lamppost::merging {
namespace {

// VALUE and DELTA differ for each command of a history, so that a result shows which commands have counted.
constexpr const char* kCommandForms[] = {"put VALUE",
                                         "put VALUE --ttl 60s",
                                         "put --if-absent VALUE",
                                         "delete",
                                         "incr DELTA",
                                         "incr DELTA --ttl 60s",
                                         "incr DELTA --ttl 1h --if-no-expiry",
                                         "expire 60s",
                                         "expire 1h",
                                         "expire 0s",
                                         "persist"};
constexpr size_t kKinds = std::size(kCommandForms);
constexpr size_t kCommandsMax = 4;
constexpr uint64_t kPastShortExpiryMs = 100'000;

const Command* CommandAt(size_t position, size_t kind) {
  static const std::vector<Command> commands = [] {
    std::vector<Command> all;
    for (size_t i = 0; i < kCommandsMax; ++i) {
      for (const char* form : kCommandForms) {
        all.push_back(ParseCommand(absl::StrReplaceAll(
            form, {{"VALUE", absl::StrCat(1000 * (i + 1))}, {"DELTA", absl::StrCat(1 << i)}})));
      }
    }
    return all;
  }();
  return &commands[position * kKinds + kind];
}

// Each start state is the result of one command at A. The last three leave a tombstone.
const std::vector<const Command*>& StartStates() {
  static const Command commands[] = {ParseCommand("put old"),           ParseCommand("put 100"),
                                     ParseCommand("put 100 --ttl 90s"), ParseCommand("delete"),
                                     ParseCommand("put 100 --ttl 1s"),  ParseCommand("incr 100 --ttl 1s")};
  static const std::vector<const Command*> states = [] {
    std::vector<const Command*> all = {nullptr};  // Never written.
    for (const Command& command : commands) all.push_back(&command);
    return all;
  }();
  return states;
}

// The nodes that still have the tombstone of the start state.
enum class Keepers { kNone, kB, kBAndC, kAll };
constexpr size_t kKeepersCount = 4;

Setting SettingFor(Keepers keepers) {
  Setting setting;
  if (keepers == Keepers::kAll) setting.tombstone_retention_ms = 3'600'000;
  return setting;
}

void Begin(Player* player, const Player::Commands& start_states, Keepers keepers) {
  std::vector<NodeIndex> uninformed;
  if (keepers == Keepers::kB) uninformed = {1};
  if (keepers == Keepers::kBAndC) uninformed = {1, 2};
  player->Run(0, start_states);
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
void PlayAllPairs(uint64_t pause_ms, NodeIndex busy) {
  Player::Commands start_states, at_a, at_b;
  for (const Command* start_state : StartStates()) {
    for (size_t pair = 0; pair < kKinds * kKinds; ++pair) {
      start_states.push_back(start_state);
      at_a.push_back(CommandAt(0, pair / kKinds));
      at_b.push_back(CommandAt(1, pair % kKinds));
    }
  }
  for (const Delivery& delivery : AllDeliveries()) {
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
  PlayAllPairs(0, /*busy=*/1);
}

TEST(AllPairs, AroundAnExpiry) {
  PlayAllPairs(kPastShortExpiryMs, /*busy=*/1);
}

TEST(AllPairs, AroundAnExpiryWithTheHigherTimestampFirst) {
  PlayAllPairs(kPastShortExpiryMs, /*busy=*/0);
}

class Sample : public ::testing::TestWithParam<int> {
 protected:
  static constexpr size_t kSchedules = 90;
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

  void PlaySchedule(const Delivery& delivery) {
    const auto keepers = static_cast<Keepers>(Draw(kKeepersCount));
    Setting setting = SettingFor(keepers);
    if (Draw(2) == 0) setting.clock = kv::ClockKind::kHybrid;
    // This node sees a short expiry as soon as another node has set it.
    if (Draw(4) == 0) setting.wall_offsets_ms[1 + Draw(2)] = 70'000;
    Player player(setting, kHistoriesPerSchedule);
    Player::Commands commands(kHistoriesPerSchedule);
    for (size_t i = 0; i < commands.size(); ++i) commands[i] = StartStates()[i % StartStates().size()];
    Begin(&player, commands, keepers);
    const size_t length = Draw(4) == 0 ? kCommandsMax - 1 : kCommandsMax;
    for (size_t position = 0; position < length; ++position) {
      if (position > 0) PlayInterlude(&player);
      for (const Command*& command : commands) command = CommandAt(position, Draw(kKinds));
      player.Run(Draw(kNodes), commands);
    }
    if (Draw(2) == 0) PlayInterlude(&player);
    FinishAndCheck(&player, delivery);
  }

  uint64_t random_ = GetParam();
};

TEST_P(Sample, OfThreeAndFourCommands) {
  const std::vector<Delivery> deliveries = AllDeliveries();
  for (size_t i = 0; i < kSchedules && !HasFailure(); ++i) PlaySchedule(deliveries[i % deliveries.size()]);
}

INSTANTIATE_TEST_SUITE_P(Seeds, Sample, ::testing::Range(0, 4));

}  // namespace
}  // namespace lamppost::merging
