#include "tests/failover_sim/faults.h"

#include <algorithm>
#include <utility>

#include "absl/strings/match.h"
#include "services/common/error.h"
#include "services/common/reasons.h"

namespace lamppost::kv::failover_sim {
namespace {

// The limit of promise 7 for a planned change.
constexpr uint64_t kHandOverMs = 1000;
// With a slow disk or link, a client may wait this much longer than for a fail-over.
constexpr uint64_t kSlowMs = 5000;
// Longer than the wait of a node without a primary, and the longest delay before a readmission.
constexpr uint64_t kSettleMs = 100'000;

// A node at its limit rejects a Put, but still commits a Delete. The reply arrives within the driver, which
// takes no input there.
void CauseCommit(Node* node, Run* run) {
  if (!node->is_up()) return;
  const Action remove = node->On(Thread::kLinks, [node] {
    node->Propose({.operations = {{"first", action::Delete()}}, .request_id = {}, .session = {}},
                  [](const auto&) {});
  });
  node->Propose({.operations = {{"first", action::Put()}}, .request_id = {}, .session = {}},
                [run, remove](const absl::StatusOr<WriteResult>& result) {
                  if (ErrorReason(result.status()) == reasons::kMaxmemoryReached)
                    run->scheduler.After(1, remove);
                });
}

}  // namespace

bool Faults::Play() {
  for (const auto& node : cluster_->nodes) RestartLater(node.get(), run_->random.Below(300));
  if (!AwaitSettled()) return false;
  // A node that has never received a write counts as filling during its first catch-up.
  CauseCommit(cluster_->nodes.front().get(), run_);
  Wait(600);
  const bool is_chaos = run_->setup.weather == Weather::kChaos;
  if (is_chaos && run_->setup.has_witness) cluster_->witness.DelayAtRandom(run_->random.Pick({0, 0, 5, 30}));
  for (size_t i = 0; i < run_->setup.faults; ++i) {
    clients_->BeBusy(200);
    Wait(run_->random.Pick<uint64_t>({1, 40, 150}));
    if (i == 0) {
      for (const auto& node : cluster_->nodes) backups_.push_back(node->disk().Copy());
    }
    Strike();
    if (is_chaos) {
      Wait(DrawDurationMs() / 2);
    } else {
      if (!AwaitSettled()) return false;
      CheckSteadiness();
      CheckComplete(*SettledPrimary());
    }
  }
  cluster_->witness.DelayAtRandom(0);
  return AwaitSettled();
}

void Faults::Strike() {
  struct Kind {
    const char* name;
    Begin begin;
    uint64_t weight;
    Weather weather;                    // Those of kPromised occur in any weather.
    std::optional<Family> family = {};  // Unset: both.
  };
  static constexpr Kind kKinds[] = {
      {"kill", &Faults::Kill, 6, Weather::kPromised},
      {"kill of all nodes", &Faults::KillAll, 2, Weather::kPromised},
      {"power failure during a flush", &Faults::LosePowerDuringFlush, 3, Weather::kPromised},
      {"SIGTERM", &Faults::Terminate, 3, Weather::kPromised},
      {"hand-over", &Faults::HandOver, 2, Weather::kPromised},
      {"hang", &Faults::Hang, 6, Weather::kPromised},
      {"hang of the driver", &Faults::StallDriver, 4, Weather::kPromised},
      {"long command", &Faults::RunLongCommand, 2, Weather::kPromised},
      {"long commit", &Faults::RunLongCommit, 2, Weather::kPromised},
      {"stuck commit", &Faults::StallCommit, 1, Weather::kPromised},
      {"restart during the peer's long step", &Faults::RestartDuringLongStep, 2, Weather::kPromised},
      {"slow disk", &Faults::SlowDisk, 2, Weather::kPromised},
      {"slow disks at all nodes", &Faults::SlowAllDisks, 1, Weather::kPromised},
      {"stuck disk", &Faults::StallDisk, 1, Weather::kPromised},
      {"slow link", &Faults::SlowLink, 2, Weather::kPromised},
      {"broken connections", &Faults::BreakConnections, 5, Weather::kPromised},
      {"burst over gRPC", &Faults::Burst, 2, Weather::kPromised},
      {"overflow of the backlog", &Faults::Overflow, 2, Weather::kPromised},
      {"hang until the others are down", &Faults::WakeAlone, 2, Weather::kPromised},
      {"full disk", &Faults::FillDisk, 4, Weather::kDisks},
      {"empty or old disk", &Faults::ReplaceDisk, 4, Weather::kDisks},
      {"empty disk after serving alone", &Faults::LoseSource, 3, Weather::kChaos},
      {"cut", &Faults::Isolate, 9, Weather::kCuts},
      {"one-way cut", &Faults::CutOneWay, 3, Weather::kCuts},
      {"stop of the witness", &Faults::StopWitness, 5, Weather::kPromised, Family::kWithWitness},
      {"cut from the witness", &Faults::CutFromWitness, 4, Weather::kPromised, Family::kWithWitness},
      {"loss of a node for good", &Faults::LoseForGood, 2, Weather::kDisks, Family::kWithWitness},
      {"change of the witness", &Faults::ChangeWitness, 1, Weather::kDisks, Family::kWithWitness},
      {"cut of a host", &Faults::IsolateHost, 8, Weather::kCuts, Family::kWithWitness},
      {"flapping links", &Faults::Flap, 5, Weather::kCuts, Family::kWithWitness},
      {"late claims", &Faults::DelayClaims, 6, Weather::kCuts, Family::kWithWitness},
      {"late release", &Faults::DelayRelease, 3, Weather::kCuts, Family::kWithWitness},
      {"restart in a cut", &Faults::RestartInCut, 10, Weather::kCuts, Family::kWithWitness},
      {"cut in an election", &Faults::InterruptElection, 8, Weather::kCuts, Family::kWithWitness},
  };
  const Weather weather = run_->setup.weather;
  std::vector<const Kind*> choices;
  const Family family = run_->setup.has_witness ? Family::kWithWitness : Family::kWithoutWitness;
  for (const Kind& kind : kKinds) {
    if (kind.family.value_or(family) != family) continue;
    if (kind.weather == Weather::kPromised || weather == Weather::kChaos) {
      choices.insert(choices.end(), kind.weight, &kind);
    } else if (kind.weather == weather) {
      choices.insert(choices.end(), 4 * kind.weight, &kind);
    }
  }
  const Kind& kind = *choices[run_->random.Below(choices.size())];
  Node* victim = cluster_->nodes[run_->random.Below(run_->setup.nodes)].get();
  if (SettledPrimary() != nullptr && run_->random.Percent(50)) victim = SettledPrimary();
  bool has_struck = false;
  const Action strike = [&] {
    has_struck = true;
    run_->Log("FAULT ", kind.name, " at ", NodeId(victim->index()));
    run_->Count(absl::StrCat("fault ", kind.name));
    const uint64_t duration_ms = (this->*kind.begin)(victim);
    ends_ms_ = std::max(ends_ms_, run_->now_ms() + duration_ms);
    run_->scheduler.AfterMs(duration_ms, [this] { clients_->BeBusy(100); });
    // A write that arrives late is only wrong if a client has seen the data without it.
    // Without a witness, both sides of a long cut take writes by then.
    if ((run_->setup.has_witness || run_->setup.HasCuts()) && duration_ms > 3000)
      run_->scheduler.AfterMs(duration_ms - 300, [this] { clients_->BeBusy(150); });
  };
  if (run_->random.Percent(60)) {
    victim->SetTrap(run_->random.Pick({Moment::kBeforeCommit, Moment::kBeforeSend, Moment::kAfterSend}),
                    strike);
    Wait(50);
    victim->SetTrap({}, nullptr);
  }
  if (!has_struck) strike();
}

void Faults::Wait(uint64_t duration_ms) {
  run_->scheduler.RunUntil(run_->scheduler.now_us() + 1000 * duration_ms);
}

Node* Faults::SettledPrimary() const {
  return !run_->setup.has_witness || IsRecorded() ? InSyncPrimary() : nullptr;
}

// The nodes may not know yet that the witness has lost its disk, or has got a late claim.
bool Faults::IsRecorded() const {
  return std::ranges::all_of(cluster_->nodes, [this](const auto& node) {
    const WitnessState& witness = node->published().state.witness;
    return node->published().is_protected &&
           absl::StrContains(cluster_->witness.RecordAt(witness.url), absl::StrCat(absl::Hex(witness.store)));
  });
}

// A primary whose fault has just ended may not know yet that it is deposed, but then the others disagree.
Node* Faults::InSyncPrimary() const {
  const Epoch& epoch = cluster_->nodes.front()->published().state.epoch;
  for (const auto& node : cluster_->nodes) {
    const ElectionState& state = node->published().state;
    const bool is_primary = NodeId(node->index()) == epoch.primary.node_id;
    if (!state.is_in_sync || state.epoch != epoch || state.leader != epoch.primary || state.is_stopping ||
        node->published().route.kind != (is_primary ? Route::Kind::kExecute : Route::Kind::kTunnel) ||
        state.service_level != ServiceLevel::kNormal)
      return nullptr;
  }
  return cluster_->nodes[NodeOf(epoch.primary.node_id)].get();
}

// The nodes need a moment to notice a fault that has just ended. Until they have heard from each other, one
// of their timeouts may still be about to end.
bool Faults::AwaitSettled() {
  const uint64_t notice_ms = 200 + 4 * (run_->setup.delay_max_us + run_->setup.flush_max_us) / 1000;
  while (run_->now_ms() < ends_ms_) {
    Wait(ends_ms_ - run_->now_ms());
    ActAsOperator();
  }
  Wait(std::max(cluster_->witness.last_arrival_ms(), run_->now_ms() + notice_ms) - run_->now_ms());
  for (const uint64_t limit_ms = run_->now_ms() + kSettleMs; run_->now_ms() < limit_ms; Wait(5)) {
    // The narrowest link carries 250 versions a second. Clients can write as many, so that no catch-up ends.
    if (limit_ms - run_->now_ms() < kSettleMs / 2) cluster_->network.Widen();
    ActAsOperator();
    const auto has_news = [this](const auto& node) { return node->IsEchoedSince(ends_ms_); };
    if (SettledPrimary() != nullptr && std::ranges::all_of(cluster_->nodes, has_news)) return true;
  }
  run_->Fail("converges", "the nodes are not in sync with one primary");
  return false;
}

// After a single fault, the other node has every write.
void Faults::ActAsOperator() {
  for (const auto& each : cluster_->nodes) {
    Node* const node = each.get();
    if (!node->published().asks_for_force) continue;
    run_->Count("check asks");
    if (run_->setup.weather != Weather::kChaos || !cluster_->has_lost_disk)
      run_->Fail("asks", absl::StrCat(NodeId(node->index()), " asks for a force without a reason"));
    node->Force([node] { return node->published().asks_for_force; });
  }
}

// Most durations are near the lease, the timeout, or the limit of promise 4. The ranges are for a timeout of
// 2 s.
uint64_t Faults::DrawDurationMs() {
  constexpr std::pair<uint64_t, uint64_t> kRanges[] = {{1, 800},     {800, 1300},   {1700, 2100},
                                                       {1900, 2400}, {2400, 3200},  {3000, 5500},
                                                       {3000, 5500}, {5000, 10'000}};
  const auto [least, greatest] = run_->random.Pick(kRanges);
  const uint64_t timeout_ms = run_->random.Pick({run_->setup.timeout_min_ms, run_->setup.timeout_max_ms});
  return std::clamp<uint64_t>(run_->random.Between(least, greatest) * timeout_ms / 2000, 1,
                              timeout_ms + 8000);
}

// Some steps outlast every timeout.
uint64_t Faults::DrawLongStepMs() {
  return DrawDurationMs() + (run_->random.Percent(30) ? run_->setup.wait_ms + run_->setup.timeout_max_ms : 0);
}

// Expectations.

// The limits are for a local network. A slow one may add the time of some round trips.
void Faults::ExpectService(const Node* except, uint64_t limit_ms, uint64_t slow_ms) {
  const Setup& setup = run_->setup;
  if (setup.weather == Weather::kChaos) return;
  const uint64_t step_ms = (setup.delay_max_us + setup.flush_max_us) / 1000;
  if (step_ms > 5) limit_ms += 20 * step_ms;
  for (const auto& node : cluster_->nodes) {
    if (node.get() != except) clients_->Probe(node->index(), limit_ms, slow_ms);
  }
  ends_ms_ = std::max(ends_ms_, run_->now_ms() + limit_ms + slow_ms);
}

// If all other nodes have the same primary among them, they must keep it, and their connections.
void Faults::ExpectSteadiness(const Node* except) {
  const std::string leader = OtherThan(except)->published().state.leader.node_id;
  if (run_->setup.weather == Weather::kChaos || NodeOf(leader) == except->index()) return;
  std::vector<std::optional<uint64_t>> route_versions;
  for (const auto& node : cluster_->nodes) {
    const Published& published = node->published();
    const bool is_served = published.state.role == Role::kPrimary || published.state.role == Role::kReplica;
    if (node.get() == except) {
      route_versions.emplace_back();
    } else if (is_served && published.state.leader.node_id == leader) {
      route_versions.push_back(published.route.version);
    } else {
      return;
    }
  }
  if (route_versions_.empty()) route_versions_ = std::move(route_versions);
}

void Faults::ExpectNoChange() {
  if (run_->setup.weather == Weather::kChaos) return;
  for (const auto& node : cluster_->nodes) route_versions_.push_back(node->published().route.version);
}

void Faults::CheckSteadiness() {
  for (NodeIndex i = 0; i < route_versions_.size(); ++i) {
    if (!route_versions_[i]) continue;
    run_->Count("check steady");
    if (cluster_->nodes[i]->published().route.version != route_versions_[i])
      run_->Fail("steady", absl::StrCat(NodeId(i), " has closed its connections because of another node"));
  }
  route_versions_.clear();
}

void Faults::CheckComplete(const Node& primary) {
  run_->Count("check complete");
  if (const CallPtr call = cluster_->history.FindMissing(primary.published().version_vector))
    run_->Fail("complete", absl::StrCat("the primary lacks ", ToText(*call)));
}

// The faults.

uint64_t Faults::RestartLater(Node* victim, uint64_t down_ms) {
  run_->scheduler.AfterMs(down_ms, [victim] { victim->Start(); });
  return down_ms;
}

uint64_t Faults::Kill(Node* victim) {
  const uint64_t down_ms = DrawDurationMs();
  ExpectSteadiness(victim);
  ExpectService(victim, run_->setup.FailOverMs());
  const bool may_lose_power = run_->setup.durability == Durability::kSync || !run_->setup.KeepsDisks();
  if (may_lose_power && run_->random.Percent(40)) {
    victim->LosePower();
  } else {
    victim->Kill();
  }
  run_->scheduler.AfterMs(down_ms, [this, victim] { ExpectSteadiness(victim); });
  return RestartLater(victim, down_ms);
}

uint64_t Faults::KillAll(Node*) {
  const Setup& setup = run_->setup;
  const bool may_lose_power = setup.durability == Durability::kSync || setup.weather == Weather::kChaos;
  const bool loses_power = may_lose_power && run_->random.Percent(50);
  const uint64_t spread_ms = run_->random.Pick<uint64_t>({1, 300, 3000, 10'000});
  for (const auto& node : cluster_->nodes) {
    loses_power ? node->LosePower() : node->Kill();
    RestartLater(node.get(), run_->random.Between(1, spread_ms));
  }
  return spread_ms;
}

// The victim's disk lags behind, so that the others have writes which it loses. They may lose power, too.
uint64_t Faults::LosePowerDuringFlush(Node* victim) {
  if (run_->setup.durability != Durability::kSync) return Kill(victim);
  const uint64_t delay_ms = run_->random.Between(20, 200);
  const bool hits_all = run_->random.Percent(50);
  victim->StallDisk(delay_ms + 1);
  uint64_t duration_ms = 0;
  for (const auto& each : cluster_->nodes) {
    Node* const node = each.get();
    if (node != victim && !hits_all) continue;
    run_->scheduler.AfterMs(delay_ms, [node] { node->LosePower(); });
    duration_ms = std::max(duration_ms, RestartLater(node, delay_ms + DrawDurationMs()));
  }
  return duration_ms;
}

uint64_t Faults::Terminate(Node* victim) {
  ExpectSteadiness(victim);
  ExpectService(victim, kHandOverMs);
  victim->Terminate();
  const uint64_t down_ms = Node::kStopMs + 1;
  for (const uint64_t start_ms : {run_->random.Between(50, down_ms), down_ms}) {
    run_->scheduler.AfterMs(start_ms, [this, victim] {
      if (!victim->is_up()) ExpectSteadiness(victim);
      victim->Start();
    });
  }
  return down_ms;
}

uint64_t Faults::HandOver(Node* victim) {
  Node* const primary = SettledPrimary() == nullptr ? victim : SettledPrimary();
  Node* const successor = OtherThan(primary);
  primary->HandOver(successor->index());
  ExpectService(nullptr, kHandOverMs);
  if (run_->setup.weather == Weather::kChaos) return 0;
  run_->scheduler.AfterMs(ends_ms_ - run_->now_ms(), [this, successor] {
    if (successor->published().state.role != Role::kPrimary)
      run_->Fail("serves", absl::StrCat(NodeId(successor->index()), " has not taken over"));
  });
  return 0;
}

uint64_t Faults::Hang(Node* victim) {
  const uint64_t duration_ms = DrawDurationMs();
  ExpectSteadiness(victim);
  ExpectService(victim, run_->setup.FailOverMs());
  run_->scheduler.AfterMs(duration_ms, [this, victim] { ExpectSteadiness(victim); });
  victim->Hang(duration_ms);
  return duration_ms;
}

uint64_t Faults::StallDriver(Node* victim) {
  const uint64_t duration_ms = DrawDurationMs();
  ExpectSteadiness(victim);
  ExpectService(victim, run_->setup.FailOverMs());
  run_->scheduler.AfterMs(duration_ms, [this, victim] { ExpectSteadiness(victim); });
  victim->StallDriver(duration_ms);
  return duration_ms;
}

// A primary keeps its role, and a replica does not disturb it.
uint64_t Faults::RunLongCommand(Node* victim) {
  const uint64_t duration_ms = DrawLongStepMs();
  ExpectNoChange();
  victim->ProlongNextCommand(duration_ms, /*is_script=*/run_->random.Percent(50));
  return duration_ms + 200;
}

uint64_t Faults::RunLongCommit(Node* victim) {
  const uint64_t duration_ms = DrawLongStepMs();
  ExpectNoChange();
  victim->ProlongNextCommit(duration_ms, Commit::kMakesProgress);
  CauseCommit(victim, run_);
  return duration_ms + 200;
}

// As when RocksDB syncs within a write.
uint64_t Faults::StallCommit(Node* victim) {
  const uint64_t duration_ms = CommitPipeline::kStallMs + DrawDurationMs();
  ExpectSteadiness(victim);
  ExpectService(victim, run_->setup.FailOverMs());
  victim->ProlongNextCommit(duration_ms, Commit::kIsStuck);
  CauseCommit(victim, run_);
  return duration_ms + 200;
}

// The restarted node hears only that its peer is busy, and must not serve beside it.
uint64_t Faults::RestartDuringLongStep(Node* victim) {
  const uint64_t kill_ms = run_->random.Between(1, 1500);
  const uint64_t duration_ms = kill_ms + run_->setup.wait_ms + run_->setup.timeout_max_ms + DrawDurationMs();
  Node* const busy = OtherThan(victim);
  if (run_->random.Percent(50)) {
    busy->ProlongNextCommand(duration_ms, /*is_script=*/false);
  } else {
    busy->ProlongNextCommit(duration_ms, Commit::kMakesProgress);
    CauseCommit(busy, run_);
  }
  const bool loses_power = run_->setup.durability == Durability::kSync && run_->random.Percent(50);
  run_->scheduler.AfterMs(kill_ms, [=] { loses_power ? victim->LosePower() : victim->Kill(); });
  RestartLater(victim, kill_ms + run_->random.Between(1, 1000));
  run_->scheduler.AfterMs(duration_ms - 300, [this] { clients_->BeBusy(600); });
  return duration_ms + 200;
}

uint64_t Faults::SlowDiskFor(Node* victim, uint64_t flush_ms, uint64_t duration_ms) {
  run_->Log("each flush at ", NodeId(victim->index()), " takes ", flush_ms, " ms");
  victim->SlowDisk(flush_ms);
  run_->scheduler.AfterMs(duration_ms, [victim] { victim->SlowDisk(0); });
  return duration_ms + flush_ms;
}

uint64_t Faults::SlowDisk(Node* victim) {
  const uint64_t limit_ms = run_->setup.FailOverMs() + kSlowMs;
  ExpectSteadiness(victim);
  ExpectService(victim, run_->setup.FailOverMs(), kSlowMs);
  const uint64_t flush_ms = run_->random.Pick<uint64_t>({100, 300, 700, 1500, 1900, 3000});
  return SlowDiskFor(victim, flush_ms, run_->random.Percent(50) ? limit_ms : DrawDurationMs());
}

uint64_t Faults::SlowAllDisks(Node*) {
  const uint64_t limit_ms = run_->setup.FailOverMs() + kSlowMs;
  const uint64_t flush_ms = run_->random.Pick<uint64_t>({300, 700, 1500});
  ExpectService(nullptr, run_->setup.FailOverMs(), kSlowMs);
  for (const auto& node : cluster_->nodes) SlowDiskFor(node.get(), flush_ms, limit_ms);
  return limit_ms + flush_ms;
}

// With interval, the node serves as usual until its next flush has stalled.
uint64_t Faults::StallDisk(Node* victim) {
  const uint64_t duration_ms = CommitPipeline::kStallMs + DrawDurationMs();
  ExpectSteadiness(victim);
  if (run_->setup.durability == Durability::kSync) ExpectService(victim, run_->setup.FailOverMs());
  victim->StallDisk(duration_ms);
  CauseCommit(victim, run_);
  return duration_ms;
}

// A delay begins with a silence of one round trip. If that reaches the timeout, the nodes are cut.
uint64_t Faults::SlowLink(Node* victim) {
  const Setup& setup = run_->setup;
  const uint64_t delay_ms = !setup.HasCuts() ? run_->random.Between(1, setup.timeout_min_ms * 3 / 10)
                                             : run_->random.Pick<uint64_t>({300, 450, 700, 1500, 3000});
  const bool delays_witness = setup.has_witness && run_->random.Percent(50);
  const uint64_t slow_ms = kSlowMs + (delays_witness ? 4 * delay_ms : 0);  // A claim takes two round trips.
  const uint64_t duration_ms = setup.FailOverMs() + slow_ms;
  run_->Log("each message takes ", delay_ms, " ms longer");
  cluster_->network.Delay(victim->index(), delay_ms);
  if (delays_witness) cluster_->witness.Delay(victim->index(), delay_ms);
  run_->scheduler.AfterMs(duration_ms, [this] {
    cluster_->network.Delay(kNoNode, 0);
    cluster_->witness.Delay(kNoNode, 0);
  });
  if (setup.weather != Weather::kChaos && SettledPrimary() != nullptr)
    clients_->Probe(setup.has_witness ? kNoNode : SettledPrimary()->index(), setup.FailOverMs(), slow_ms);
  return duration_ms + delay_ms;
}

// Often kills the primary before the nodes have recovered, provided that they are all in sync then.
uint64_t Faults::KillPrimarySoon(uint64_t within_ms) {
  const uint64_t delay_ms = run_->random.Between(1, within_ms + 4 * run_->setup.delay_max_us / 1000);
  clients_->BeBusy(200);
  if (run_->random.Percent(30)) return within_ms + 2 * run_->setup.timeout_max_ms;
  KillPrimaryBy(run_->now_ms() + delay_ms);
  return delay_ms + 1;
}

// Strikes earlier if a node is in the middle of a catch-up. The messages on the way are lost.
void Faults::KillPrimaryBy(uint64_t limit_ms) {
  run_->scheduler.AfterMs(1, [this, limit_ms] {
    Node* const primary = SettledPrimary();
    if (primary == nullptr) return;
    const auto is_whole = [&](const auto& node) {
      return node->replica().HasWholeEvents(primary->replica().me());
    };
    if (run_->now_ms() < limit_ms && std::ranges::all_of(cluster_->nodes, is_whole))
      return KillPrimaryBy(limit_ms);
    run_->Log("FAULT kill at ", NodeId(primary->index()));
    cluster_->network.BreakAll(primary->index());
    const uint64_t down_ms = Kill(primary);
    ends_ms_ = std::max(ends_ms_, run_->now_ms() + down_ms);
  });
}

uint64_t Faults::BreakConnections(Node* victim) {
  cluster_->network.BreakAll(victim->index());
  if (run_->random.Percent(30)) clients_->Burst(victim, Patience::kWaits);
  return KillPrimarySoon(150);
}

uint64_t Faults::Burst(Node* victim) {
  clients_->Burst(victim, Patience::kWaits);
  return KillPrimarySoon(2 * Clients::kBurstMs);
}

// With a small backlog, only a catch-up helps the peers.
uint64_t Faults::Overflow(Node* victim) {
  cluster_->network.BreakAll(victim->index());
  run_->scheduler.AfterMs(run_->random.Below(40),
                          [this, victim] { clients_->Burst(victim, Patience::kCannotWait); });
  return KillPrimarySoon(run_->random.Pick<uint64_t>({150, 2500}));
}

// The victim's host freezes, so it receives nothing. The others go on, and are killed before it wakes. They
// return before its wait ends, so the promises hold although this is a second fault.
uint64_t Faults::WakeAlone(Node* victim) {
  const Setup& setup = run_->setup;
  const uint64_t hang_ms = run_->random.Between(setup.timeout_min_ms + 100, setup.timeout_max_ms + 5000);
  const uint64_t duration_ms = hang_ms + run_->random.Between(1000, 7000);
  victim->Hang(hang_ms);
  for (const auto& each : cluster_->nodes) {
    Node* const other = each.get();
    if (other == victim) continue;
    CutPath(other, victim, hang_ms);
    run_->scheduler.AfterMs(hang_ms - 1, [this, other] {
      cluster_->network.BreakAll(other->index());
      other->Kill();
    });
    RestartLater(other, duration_ms);
  }
  return duration_ms;
}

uint64_t Faults::FillDisk(Node* victim) {
  const uint64_t duration_ms = DrawDurationMs() + run_->setup.FailOverMs();
  ExpectSteadiness(victim);
  ExpectService(nullptr, run_->setup.FailOverMs());
  victim->FillDisk(run_->random.Pick({Exempt::kNothing, Exempt::kDeletions, Exempt::kDeletionsAndPeers}));
  run_->scheduler.AfterMs(duration_ms, [victim] { victim->FillDisk(std::nullopt); });
  return duration_ms;
}

// At most one disk is lost in a run; see "Restored disks" in docs/testing.md.
uint64_t Faults::ReplaceDisk(Node* victim) {
  const uint64_t duration_ms = Kill(victim);
  if (backups_.empty()) return duration_ms;
  if (run_->random.Percent(50)) {
    EmptyDisk(victim);
    return duration_ms;
  }
  victim->ExchangeDisk(std::move(backups_[victim->index()]));
  backups_.clear();
  if (run_->setup.has_witness && run_->setup.weather == Weather::kChaos) run_->EndPromises("old disk");
  cluster_->NoteDiskLoss();
  return duration_ms;
}

void Faults::EmptyDisk(Node* victim) {
  backups_.clear();
  victim->ExchangeDisk(std::make_unique<sim::Disk>());
  const std::string& record = cluster_->witness.RecordAt("W");
  const VersionVector kept = ReadState(OtherThan(victim)->disk()).value_or(State()).version_vector;
  cluster_->needs_operator = witnesses_ == 1 && absl::StartsWith(record, NodeId(victim->index())) &&
                             !absl::StrContains(record, " ") &&
                             cluster_->history.FindMissing(kept) != nullptr;
  if (cluster_->needs_operator) run_->Count("event the only named disk is lost with writes");
  cluster_->NoteDiskLoss();
}

// The victim serves alone, and loses its disk before or while its peer catches up.
uint64_t Faults::LoseSource(Node* victim) {
  Node* const other = OtherThan(victim);
  const uint64_t down_ms = run_->setup.FailOverMs() + run_->random.Below(2000);
  const uint64_t loss_ms = down_ms - 20 + run_->random.Below(run_->random.Pick<uint64_t>({200, 1000}));
  other->Kill();
  RestartLater(other, down_ms);
  run_->scheduler.AfterMs(down_ms - 1500, [this] { clients_->BeBusy(600); });
  run_->scheduler.AfterMs(loss_ms, [this, victim] {
    if (backups_.empty()) return;
    victim->Kill();
    EmptyDisk(victim);
  });
  return std::max(down_ms, RestartLater(victim, loss_ms + DrawDurationMs()));
}

void Faults::CutPath(const Node* opener, const Node* acceptor, uint64_t duration_ms) {
  cluster_->network.Cut(opener->index(), acceptor->index());
  run_->scheduler.AfterMs(duration_ms,
                          [=, this] { cluster_->network.Heal(opener->index(), acceptor->index()); });
}

// If the cut lasts long enough, all nodes must serve within the limit, and keep their roles from then on.
uint64_t Faults::DrawCutMs(uint64_t limit_ms) {
  if (run_->setup.has_witness) return DrawWitnessedCutMs();
  if (run_->setup.weather == Weather::kChaos || run_->random.Percent(50)) return DrawDurationMs();
  ExpectService(nullptr, limit_ms);
  const uint64_t served_ms = ends_ms_ - run_->now_ms();
  const uint64_t duration_ms = served_ms + DrawDurationMs();
  run_->scheduler.AfterMs(served_ms, [this] {
    CheckSteadiness();
    for (const auto& node : cluster_->nodes) route_versions_.push_back(node->published().route.version);
  });
  run_->scheduler.AfterMs(duration_ms, [this] { CheckSteadiness(); });
  return duration_ms;
}

uint64_t Faults::Isolate(Node* victim) {
  const uint64_t duration_ms = DrawCutMs(run_->setup.FailOverMs());
  for (const auto& node : cluster_->nodes) {
    CutPath(victim, node.get(), duration_ms);
    CutPath(node.get(), victim, duration_ms);
  }
  return duration_ms;
}

// A node may learn that it is dropped or deposed, and then waits before it serves alone.
uint64_t Faults::CutOneWay(Node* victim) {
  const uint64_t duration_ms = DrawCutMs(run_->setup.FailOverMs() + run_->setup.wait_ms);
  for (const auto& node : cluster_->nodes) CutPath(victim, node.get(), duration_ms);
  return duration_ms;
}

// The faults that need a witness.

// One node must serve. On a local network, that is the primary, which keeps its connections.
uint64_t Faults::DrawWitnessedCutMs() {
  const Setup& setup = run_->setup;
  const uint64_t duration_ms = DrawDurationMs() + (run_->random.Percent(30) ? setup.FailOverMs() : 0);
  if (setup.weather == Weather::kChaos) return duration_ms;
  const uint64_t step_ms = (setup.delay_max_us + setup.flush_max_us) / 1000;
  clients_->Probe(kNoNode, setup.FailOverMs() + (step_ms > 5 ? 20 * step_ms : 0));
  ends_ms_ = std::max(ends_ms_, run_->now_ms() + setup.FailOverMs() + 20 * step_ms);
  if (step_ms <= 5) ExpectSteadiness(OtherThan(SettledPrimary()));
  return duration_ms;
}

void Faults::CutBothPaths(const Node* victim, uint64_t duration_ms) {
  CutPath(victim, OtherThan(victim), duration_ms);
  CutPath(OtherThan(victim), victim, duration_ms);
}

// In one direction or in both.
void Faults::CutWitnessLink(const Node* node, uint64_t duration_ms) {
  const uint64_t directions = run_->random.Pick({1, 2, 3, 3});
  if (directions & 1) cluster_->witness.Cut(node->index(), WitnessHost::kCalls, duration_ms);
  if (directions & 2) cluster_->witness.Cut(node->index(), WitnessHost::kAnswers, duration_ms);
}

// Clients notice nothing, and a hand-over still works.
uint64_t Faults::StopWitness(Node* victim) {
  const uint64_t duration_ms = DrawDurationMs();
  cluster_->witness.Stop(duration_ms);
  if (run_->random.Percent(50)) {
    cluster_->witness.LoseDisk();
    cluster_->needs_operator = false;
  }
  if (run_->random.Percent(30)) return std::max(duration_ms, HandOver(victim));
  ExpectNoChange();
  ExpectService(nullptr, kHandOverMs);
  return duration_ms;
}

uint64_t Faults::CutFromWitness(Node* victim) {
  const uint64_t duration_ms = DrawDurationMs();
  CutWitnessLink(victim, duration_ms);
  ExpectNoChange();
  ExpectService(nullptr, kHandOverMs);
  return duration_ms;
}

uint64_t Faults::IsolateHost(Node* victim) {
  const uint64_t duration_ms = DrawDurationMs() + (run_->random.Percent(30) ? run_->setup.FailOverMs() : 0);
  CutBothPaths(victim, duration_ms);
  cluster_->witness.Cut(victim->index(), WitnessHost::kCalls, duration_ms);
  cluster_->witness.Cut(victim->index(), WitnessHost::kAnswers, duration_ms);
  ExpectSteadiness(victim);
  ExpectService(victim, run_->setup.FailOverMs());
  return duration_ms;
}

// Each cut begins before the nodes have recovered from the previous one.
uint64_t Faults::Flap(Node* victim) {
  uint64_t start_ms = 0;
  for (uint64_t cuts = run_->random.Between(2, 5); cuts > 0; --cuts) {
    const uint64_t cut_ms = DrawDurationMs() * 2 / 3 + 1;
    const Node* const node = run_->random.Percent(70) ? victim : OtherThan(victim);
    run_->scheduler.AfterMs(start_ms, [=, this] {
      run_->Log("the links of ", NodeId(node->index()), " fail for ", cut_ms, " ms");
      run_->random.Percent(70) ? CutBothPaths(node, cut_ms) : CutPath(node, OtherThan(node), cut_ms);
      if (run_->random.Percent(60)) CutWitnessLink(node, cut_ms);
    });
    start_ms += cut_ms;
    run_->scheduler.AfterMs(start_ms, [this] { clients_->BeBusy(100); });
    start_ms += run_->random.Below(run_->random.Pick<uint64_t>({30, 300, 1500}));
  }
  return start_ms;
}

// The links to the witness slow down so much that the cut heals in the middle of a claim. A second cut
// follows, in which the late messages arrive.
uint64_t Faults::DelayClaims(Node* victim) {
  const uint64_t timeout_ms = run_->setup.timeout_max_ms;
  const uint64_t delay_ms = run_->random.Between(timeout_ms / 20, timeout_ms * 2 / 3);
  const uint64_t cut_ms = timeout_ms * 5 / 4 + run_->random.Between(delay_ms, 5 * delay_ms);
  cluster_->witness.Delay(victim->index(), delay_ms);
  CutBothPaths(victim, cut_ms);
  if (run_->random.Percent(70)) CutWitnessLink(OtherThan(victim), cut_ms - run_->random.Below(delay_ms));
  const uint64_t second_ms = cut_ms + run_->random.Below(2 * delay_ms);
  const uint64_t second_cut_ms = DrawDurationMs();
  run_->scheduler.AfterMs(cut_ms, [this] { clients_->BeBusy(200); });
  run_->scheduler.AfterMs(second_ms, [=, this] { CutBothPaths(victim, second_cut_ms); });
  run_->scheduler.AfterMs(second_ms + second_cut_ms, [this] { cluster_->witness.Delay(kNoNode, 0); });
  return second_ms + second_cut_ms + delay_ms;
}

// The primary goes on alone, and has its replica back for a moment. Its release arrives in a second cut,
// after its next claim.
uint64_t Faults::DelayRelease(Node* victim) {
  const uint64_t cut_ms = run_->setup.timeout_max_ms + 1000;
  const uint64_t second_ms = cut_ms + run_->random.Between(200, 1500);
  CutBothPaths(victim, cut_ms);
  cluster_->witness.HoldReleases(run_->now_ms() + second_ms + cut_ms);
  run_->scheduler.AfterMs(second_ms, [=, this] { CutBothPaths(victim, 2 * cut_ms); });
  return second_ms + 2 * cut_ms;
}

// Either node restarts, and forgets its lease or its claim. The victim's disk may lag behind its peer's.
uint64_t Faults::RestartInCut(Node* victim) {
  const uint64_t delay_ms = run_->random.Between(1, 60);
  const uint64_t cut_ms = DrawDurationMs() + run_->setup.FailOverMs();
  const bool loses_power = run_->setup.durability == Durability::kSync && run_->random.Percent(50);
  if (loses_power) victim->StallDisk(delay_ms + 300);
  run_->scheduler.AfterMs(delay_ms, [=, this] {
    CutBothPaths(victim, cut_ms);
    if (run_->random.Percent(70))
      CutWitnessLink(run_->random.Percent(30) ? victim : OtherThan(victim), cut_ms);
  });
  const uint64_t kill_ms = delay_ms + run_->random.Below(run_->random.Pick<uint64_t>({200, 200, cut_ms}));
  run_->scheduler.AfterMs(kill_ms, [=] { loses_power ? victim->LosePower() : victim->Kill(); });
  run_->scheduler.AfterMs(kill_ms, [this] { clients_->BeBusy(600); });
  return std::max(delay_ms + cut_ms, RestartLater(victim, kill_ms + run_->random.Between(1, 300)));
}

// The victim restarts with writes that its peer lacks. The nodes meet, but are cut again before the peer has
// these writes. Then only the peer reaches the witness.
uint64_t Faults::InterruptElection(Node* victim) {
  const uint64_t cut_ms = run_->random.Between(100, 600);
  CutBothPaths(victim, cut_ms);
  clients_->BeBusy(50);
  run_->scheduler.AfterMs(50, [=, this] {
    cluster_->network.BreakAll(victim->index());
    for (Node* const node : {victim, OtherThan(victim)}) {
      if (node != victim && run_->random.Percent(50)) continue;
      node->Kill();
      node->Start();
    }
  });
  run_->scheduler.AfterMs(cut_ms, [=, this] { CutInElection(victim, run_->now_ms() + 3000); });
  return cut_ms + 3000;
}

void Faults::CutInElection(Node* victim, uint64_t limit_ms) {
  const Role role = victim->published().state.role;
  if (role != Role::kCandidate && role != Role::kVoter) {
    if (run_->now_ms() < limit_ms) run_->scheduler.After(200, [=, this] { CutInElection(victim, limit_ms); });
    return;
  }
  const uint64_t delay_us = run_->random.Percent(60) ? 0 : run_->random.Below(6 * run_->setup.delay_max_us);
  const uint64_t cut_ms = run_->setup.FailOverMs() + run_->random.Below(2000);
  run_->scheduler.After(delay_us, [=, this] {
    run_->Log("the links of ", NodeId(victim->index()), " fail in the election");
    CutBothPaths(victim, cut_ms);
    cluster_->network.BreakAll(victim->index());
    cluster_->witness.Cut(victim->index(), WitnessHost::kCalls, cut_ms);
  });
  run_->scheduler.AfterMs(cut_ms - 300, [this] { clients_->BeBusy(150); });
  ends_ms_ = std::max(ends_ms_, run_->now_ms() + delay_us / 1000 + cut_ms + 1);
}

// The operator forces the survivor while the witness is down. The victim returns with an empty disk.
uint64_t Faults::LoseForGood(Node* victim) {
  if (backups_.empty()) return Kill(victim);
  victim->Kill();
  EmptyDisk(victim);
  Node* const survivor = OtherThan(victim);
  const uint64_t force_ms = run_->setup.FailOverMs();
  const uint64_t duration_ms = 3 * force_ms + DrawDurationMs();
  cluster_->witness.Stop(run_->random.Between(force_ms, duration_ms));
  const auto is_gone = [victim] { return !victim->is_up() && !ReadState(victim->disk()).ok(); };
  run_->scheduler.AfterMs(force_ms, [=] { survivor->Force(is_gone); });
  run_->scheduler.AfterMs(force_ms + 1000, [=, this] {
    if (run_->random.Percent(50)) survivor->Kill();
    survivor->Start();
    ExpectService(victim, run_->setup.FailOverMs());
  });
  return RestartLater(victim, duration_ms);
}

// Replaces the witness, or removes it and adds one.
uint64_t Faults::ChangeWitness(Node* victim) {
  if (std::exchange(is_changing_witness_, true)) return 0;
  if (run_->setup.weather == Weather::kChaos) run_->EndPromises("other witness");
  cluster_->needs_operator = false;
  const std::string url = absl::StrCat("W", ++witnesses_);
  std::deque<std::string> urls = {url, url};
  if (run_->random.Percent(50)) urls.insert(urls.begin(), 2, "");
  RestartWithWitnesses(victim, std::move(urls));
  return 0;
}

// The nodes take turns, each once both are in sync.
void Faults::RestartWithWitnesses(Node* node, std::deque<std::string> urls) {
  is_changing_witness_ = !urls.empty();
  if (urls.empty() || run_->scheduler.IsExhausted()) return;
  uint64_t pause_ms = 100;
  if (InSyncPrimary() != nullptr) {
    run_->Log(NodeId(node->index()), " stops, and gets the witness '", urls.front(), "'");
    node->set_witness_url(urls.front());
    urls.pop_front();
    node->Terminate();
    pause_ms += RestartLater(node, Node::kStopMs + 1);
    node = OtherThan(node);
  }
  ends_ms_ = std::max(ends_ms_, run_->now_ms() + pause_ms + 1);
  run_->scheduler.AfterMs(pause_ms, [=, this] { RestartWithWitnesses(node, urls); });
}

}  // namespace lamppost::kv::failover_sim
