#include "tests/sim/faults.h"

#include <algorithm>
#include <string>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "tests/sim/disk_faults.h"
#include "tests/sim/world.h"

namespace lamppost::sim {
namespace {

// ---- Planning

NodeIndex AnyNode(const Plan& plan, Random* random) {
  return random->Below(plan.nodes);
}

void OneNode(Plan* plan, Strike* strike, Random* random) {
  strike->node = AnyNode(*plan, random);
  strike->for_ms = random->Pick({uint64_t{50}, uint64_t{300}, uint64_t{1500}, uint64_t{4000}});
  strike->amount = random->Below(kSteps);
}

// The disk is full either for a moment, so that the next writes succeed again, or for long.
void Full(Plan* plan, Strike* strike, Random* random) {
  OneNode(plan, strike, random);
  strike->for_ms = random->Pick({uint64_t{1}, uint64_t{5}, uint64_t{50}, uint64_t{4000}});
}

void BadDisk(Plan* plan, Strike* strike, Random* random) {
  OneNode(plan, strike, random);
  strike->node = random->Below(NodesWithBadDisks(plan->nodes));
}

void TwoNodes(Plan* plan, Strike* strike, Random* random) {
  strike->node = AnyNode(*plan, random);
  strike->other = (strike->node + 1 + random->Below(plan->nodes - 1)) % plan->nodes;
  strike->for_ms = random->Pick({uint64_t{300}, uint64_t{2000}, uint64_t{9000}});
  strike->amount = random->Pick({uint64_t{5}, uint64_t{50}, uint64_t{500}, uint64_t{3000}});
}

// amount: lost messages per thousand.
void Lossy(Plan* plan, Strike* strike, Random* random) {
  TwoNodes(plan, strike, random);
  strike->amount = random->Pick({uint64_t{50}, uint64_t{300}, uint64_t{300}, uint64_t{700}});
}

void Halves(Plan* plan, Strike* strike, Random* random) {
  TwoNodes(plan, strike, random);
  strike->amount = 1 + random->Below((uint64_t{1} << plan->nodes) - 2);  // The nodes on one side, as bits.
}

void Leap(Plan* plan, Strike* strike, Random* random) {
  strike->node = AnyNode(*plan, random);
  strike->amount = random->Pick({uint64_t{100}, uint64_t{3000}, uint64_t{60000}, uint64_t{86400000}});
}

void Paused(Plan* plan, Strike* strike, Random* random) {
  OneNode(plan, strike, random);
  strike->for_ms = random->Pick({uint64_t{100}, uint64_t{1000}, uint64_t{5000}, uint64_t{10000}});
}

void OneClient(Plan* plan, Strike* strike, Random* random) {
  strike->amount = random->Below(plan->clients);
  strike->for_ms = random->Pick({uint64_t{10}, uint64_t{500}, uint64_t{3000}});
}

void Flooded(Plan* plan, Strike* strike, Random* random) {
  strike->node = AnyNode(*plan, random);
  plan->queued_writes_max = random->Pick({uint64_t{2}, uint64_t{8}, uint64_t{15}});
}

void Away(Plan* plan, Strike* strike, Random* random) {
  strike->node = AnyNode(*plan, random);
  strike->for_ms = random->Pick({uint64_t{5000}, uint64_t{20000}});
  plan->faults_end_ms = std::max(plan->faults_end_ms, strike->at_ms + strike->for_ms + 500);
}

void Restored(Plan* plan, Strike* strike, Random* random) {
  BadDisk(plan, strike, random);
  strike->amount =
      random->Pick({uint64_t{200}, uint64_t{1500}, uint64_t{3000}, uint64_t{5000}});  // The age of the copy.
}

// amount: twice the distance in milliseconds, plus 1 for a jump back.
void WallJump(Plan* plan, Strike* strike, Random* random) {
  strike->node = AnyNode(*plan, random);
  strike->amount = 2 * random->Pick({uint64_t{300}, uint64_t{5000}, uint64_t{3600000}, uint64_t{4} << 32}) +
                   random->Below(2);
}

void Joining(Plan* plan, Strike* strike, Random* random) {
  plan->spares = 1;
  strike->node = AnyNode(*plan, random);
  strike->other = plan->nodes;
  strike->for_ms = random->Pick({uint64_t{1}, uint64_t{500}, uint64_t{3000}});
  strike->amount = random->Below(2);
}

// A removed node loses its disk, so only a minority may be removed.
void Leaving(Plan* plan, Strike* strike, Random* random) {
  BadDisk(plan, strike, random);
  strike->other = (strike->node + 1 + random->Below(plan->nodes - 1)) % plan->nodes;
  strike->for_ms = random->Pick({uint64_t{300}, uint64_t{1000}, uint64_t{3000}});
}

// ---- Applying

bool Kill(World* world, const Strike& strike) {
  if (!world->node(strike.node)->IsUp()) return false;
  world->Struck(strike.fault);
  world->Note(absl::StrCat("kill ", NodeId(strike.node)));
  world->Kill(strike.node, Loss::kProcess, strike.for_ms);
  return true;
}

bool LosePowerNow(World* world, const Strike& strike) {
  if (!world->node(strike.node)->IsUp() || world->node(strike.node)->disk()->dirty() == 0) return false;
  world->Struck(strike.fault);
  world->Note(absl::StrCat("the power of ", NodeId(strike.node), " fails"));
  world->Kill(strike.node, Loss::kPower, strike.for_ms);
  return true;
}

// All nodes lose power at once, and return at different times.
bool BlackOutNow(World* world, const Strike& strike) {
  world->Struck(strike.fault);
  world->Note("the power of all nodes fails");
  for (NodeIndex node = 0; node < world->plan().nodes; ++node) {
    if (world->node(node)->IsUp())
      world->Kill(node, Loss::kPower, strike.for_ms * (1 + (node + strike.amount) % 3));
  }
  return true;
}

// With kSync, a batch is dirty only for a moment. So the disks of the nodes in [first, end) become slow
// and get writes shortly before the power fails.
bool FailDuringFsyncs(World* world, const Strike& strike, NodeIndex first, NodeIndex end,
                      bool (*fail)(World*, const Strike&)) {
  if (world->plan().durability == kv::Durability::kInterval) return fail(world, strike);
  const uint64_t delay_us =
      world->plan().latency_max_us + world->plan().commit_max_us + world->random()->Below(200'000);
  for (NodeIndex node = first; node < end; ++node) {
    world->node(node)->SlowFsyncs(world->random()->Between(delay_us / 2, 3 * delay_us));
    world->CauseCommit(node);
  }
  world->scheduler()->After(delay_us, [=] {
    for (NodeIndex node = first; node < end; ++node) world->node(node)->SlowFsyncs(0);
    if (!world->IsHealed()) fail(world, strike);
  });
  return true;
}

bool LosePower(World* world, const Strike& strike) {
  return world->node(strike.node)->IsUp() &&
         FailDuringFsyncs(world, strike, strike.node, strike.node + 1, LosePowerNow);
}

bool BlackOut(World* world, const Strike& strike) {
  return FailDuringFsyncs(world, strike, 0, world->plan().nodes, BlackOutNow);
}

bool Arm(World* world, const Strike& strike, Step step, Loss loss) {
  Node* node = world->node(strike.node);
  if (!node->IsUp() || node->IsPaused() || node->IsTrapped()) return false;
  world->WillStop(strike.node, strike.fault, strike.for_ms);
  node->DieAt(step, loss);
  world->CauseCommit(strike.node);
  return true;
}

bool DieInCommit(World* world, const Strike& strike) {
  return Arm(world, strike, static_cast<Step>(strike.amount % kSteps), Loss::kProcess);
}

bool TearLog(World* world, const Strike& strike) {
  return Arm(world, strike, Step::kBeforeSync, Loss::kPower);
}

bool Stop(World* world, const Strike& strike) {
  Node* node = world->node(strike.node);
  if (!node->IsUp() || node->IsPaused() || node->IsTrapped()) return false;
  world->WillStop(strike.node, strike.fault, strike.for_ms);
  node->Stop();
  return true;
}

// The node gets the other kind of clock, and is killed or shut down.
bool ChangeClock(World* world, const Strike& strike) {
  if (!(strike.amount % 2 == 0 ? Kill(world, strike) : Stop(world, strike))) return false;
  world->Note(absl::StrCat(NodeId(strike.node), " will start with the other kind of clock"));
  world->node(strike.node)->ChangeClockKind();
  return true;
}

bool Pause(World* world, const Strike& strike) {
  Node* node = world->node(strike.node);
  if (!node->IsUp() || node->IsPaused() || node->IsTrapped()) return false;
  world->Struck(strike.fault);
  world->Note(absl::StrCat("pause ", NodeId(strike.node)));
  node->Pause();
  world->scheduler()->AfterMs(strike.for_ms, [node] { node->Resume(); });
  return true;
}

void CutFor(World* world, const Strike& strike, NodeIndex from, NodeIndex to) {
  world->network()->Cut(from, to);
  world->scheduler()->AfterMs(strike.for_ms, [world, from, to] { world->network()->Mend(from, to); });
}

bool CutOneWay(World* world, const Strike& strike) {
  world->Struck(strike.fault);
  world->Note(absl::StrCat("cut ", NodeId(strike.node), "->", NodeId(strike.other)));
  CutFor(world, strike, strike.node, strike.other);
  return true;
}

// Disconnects the nodes whose bits are set in `side` from the others.
bool Part(World* world, const Strike& strike, uint64_t side) {
  world->Struck(strike.fault);
  for (NodeIndex a = 0; a < world->plan().nodes; ++a) {
    for (NodeIndex b = 0; b < world->plan().nodes; ++b) {
      if (((side >> a) & 1) != ((side >> b) & 1)) CutFor(world, strike, a, b);
    }
  }
  return true;
}

bool Split(World* world, const Strike& strike) {
  world->Note(
      absl::StrCat("the cluster is split; the bits of ", strike.amount, " are the nodes of one side"));
  return Part(world, strike, strike.amount);
}

bool Isolate(World* world, const Strike& strike) {
  world->Note(absl::StrCat(NodeId(strike.node), " is isolated"));
  return Part(world, strike, uint64_t{1} << strike.node);
}

bool SlowLink(World* world, const Strike& strike) {
  world->Struck(strike.fault);
  world->network()->Slow(strike.node, strike.other, strike.amount);
  world->scheduler()->AfterMs(strike.for_ms,
                              [world, strike] { world->network()->Slow(strike.node, strike.other, 0); });
  return true;
}

// Loses, duplicates and delays `amount` messages per thousand each. World counts the affected messages.
bool LossyLink(World* world, const Strike& strike) {
  kv::LinkFault chances;
  chances.drop = chances.duplicate = chances.reorder =
      static_cast<double>(std::min<uint64_t>(strike.amount, 1000)) / 1000;
  world->Note(absl::StrCat(NodeId(strike.node), "->", NodeId(strike.other), " loses ", strike.amount,
                           " of 1000 messages"));
  world->network()->Spoil(strike.node, strike.other, chances);
  world->scheduler()->AfterMs(strike.for_ms,
                              [world, strike] { world->network()->Spoil(strike.node, strike.other, {}); });
  return true;
}

bool LeapClock(World* world, const Strike& strike) {
  world->Struck(strike.fault);
  world->node(strike.node)->LeapTime(strike.amount);
  return true;
}

bool JumpWall(World* world, const Strike& strike) {
  const auto by_ms = static_cast<int64_t>(strike.amount / 2);
  world->Struck(strike.fault);
  world->Note(absl::StrCat("the wall clock of ", NodeId(strike.node), " jumps ",
                           strike.amount % 2 == 0 ? "forward" : "back", " by ", by_ms, " ms"));
  world->node(strike.node)->JumpWall(strike.amount % 2 == 0 ? by_ms : -by_ms);
  return true;
}

// Returns the node that changes the membership of `subject`: the planned one, unless it is down or removed.
NodeIndex Coordinator(World* world, NodeIndex planned, NodeIndex subject) {
  const Node& node = *world->node(planned);
  return node.IsUp() && !node.replicator().state().removed ? planned : world->MemberBeside(subject);
}

// amount 0: the new node runs before it is added. Otherwise it starts afterwards.
bool Join(World* world, const Strike& strike) {
  if (!world->node(strike.node)->IsServing()) return false;
  const uint64_t start_ms = strike.amount == 0 ? 0 : 2 * strike.for_ms;
  world->StartAfter(strike.other, start_ms);
  // The new node may accept a write before it learns that it is not a member.
  if (strike.at_ms % 2 == 0)
    world->scheduler()->AfterMs(start_ms + 5, [world, strike] { world->CauseCommit(strike.other); });
  world->scheduler()->AfterMs(strike.for_ms, [world, strike] {
    if (world->IsHealed()) return;
    world->ChangeMembers(Coordinator(world, strike.node, strike.other), strike.other, Node::Change::kAdd,
                         strike.fault);
  });
  return true;
}

// Removes a node that is down. The node returns with its old data and is rejected. Then it gets an empty disk
// and is added again. If the fault phase ends earlier, World completes this.
bool Leave(World* world, const Strike& strike) {
  Node* const coordinator = world->node(Coordinator(world, strike.other, strike.node));
  if (!world->node(strike.node)->IsUp() || !coordinator->IsServing() || !coordinator->HasMember(strike.node))
    return false;
  world->Kill(strike.node, Loss::kProcess, 2 * strike.for_ms);
  world->scheduler()->AfterMs(strike.for_ms, [world, strike] {
    if (world->IsHealed()) return;
    world->ChangeMembers(Coordinator(world, strike.other, strike.node), strike.node, Node::Change::kRemove,
                         strike.fault);
  });
  world->scheduler()->AfterMs(4 * strike.for_ms, [world, strike] {
    Node* const member = world->node(world->MemberBeside(strike.node));
    if (world->IsHealed() || member->HasMember(strike.node)) return;
    world->Note(absl::StrCat("the disk of ", NodeId(strike.node), " is emptied"));
    world->ExchangeDisk(strike.node, std::make_unique<Disk>(), 100);
    member->ChangeMembers(strike.node, Node::Change::kAdd);
  });
  return true;
}

bool WarpClock(World* world, const Strike& strike) {
  world->Struck(strike.fault);
  world->node(strike.node)->RunTimeAt(strike.amount % 2 == 0 ? 40 : 250);
  world->scheduler()->AfterMs(strike.for_ms, [world, strike] { world->node(strike.node)->RunTimeAt(100); });
  return true;
}

bool CrashClient(World* world, const Strike& strike) {
  ClientOperation client_operation;
  client_operation.client = strike.amount % world->plan().clients;
  client_operation.node = client_operation.client % world->plan().nodes;
  client_operation.keys = {strike.at_ms % 5};
  client_operation.named = true;
  Client* const client = world->client(client_operation.client);
  client->Take(client_operation);  // Ensures that an operation is in progress.
  world->Struck(strike.fault);
  world->Note(absl::StrCat("client ", client_operation.client, " crashes"));
  client->Crash(strike.for_ms);
  return true;
}

// Many clients write to a slow node at once. World counts the fault once a write is rejected.
bool Flood(World* world, const Strike& strike) {
  if (!world->node(strike.node)->IsUp()) return false;
  world->node(strike.node)->SlowDisk(300000);
  world->scheduler()->AfterMs(400, [world, strike] { world->node(strike.node)->SlowDisk(0); });
  for (ClientIndex i = 0; i < World::kFlooders; ++i) {
    ClientOperation client_operation;
    client_operation.client = world->plan().clients + i;
    client_operation.node = strike.node;
    client_operation.keys = {i % 7};
    world->client(client_operation.client)->Take(client_operation);
  }
  return true;
}

// A client repeatedly pushes the node's clock ahead as far as the node allows. World counts the fault once a
// request is rejected.
bool PushClock(World* world, const Strike& strike) {
  constexpr uint64_t kPushes = 300;
  constexpr uint64_t kFarthest = (uint64_t{1} << 44) - 100;
  if (!world->node(strike.node)->IsUp()) return false;
  for (uint64_t i = 0; i < kPushes; ++i) {
    const uint64_t jump = i % 2 == 0 ? kFarthest : JumpBudget::kBurst >> (1 + i / 2 % 40);
    world->scheduler()->AfterMs(i, [world, node = strike.node, jump] {
      if (!world->node(node)->IsUp()) return;
      Request request;
      request.client = kUnknownClient;
      request.clock = world->node(node)->counter() + jump;
      request.keys = {"k0"};
      world->Deliver(node, std::move(request));
    });
  }
  return true;
}

// A node is down while others delete keys. Counted if a deletion was acknowledged in the meantime.
bool Absent(World* world, const Strike& strike) {
  for (NodeIndex node = 0; node < world->plan().nodes; ++node) {
    if (!world->node(node)->IsUp()) return false;
  }
  world->Note(
      absl::StrCat(NodeId(strike.node), " is down for ", strike.for_ms, " ms while other nodes delete keys"));
  world->Kill(strike.node, Loss::kProcess, strike.for_ms);
  const uint64_t deletes = world->acknowledged_deletes();
  DeleteElsewhere(world, strike.node, strike.for_ms);
  world->scheduler()->AfterMs(strike.for_ms, [world, strike, deletes] {
    if (world->acknowledged_deletes() > deletes) world->Struck(strike.fault);
  });
  return true;
}

}  // namespace

size_t NodesWithBadDisks(size_t nodes) {
  return std::max<size_t>(1, (nodes - 1) / 2);
}

// Membership changes and repairs need a fault phase of this length.
constexpr uint64_t kLongMs = 5000;

const std::vector<Fault>& Faults() {
  static const auto* const kFaults = new std::vector<Fault>{
      {"slow-link", 25, TwoNodes, SlowLink},
      {"cut", 25, TwoNodes, CutOneWay},
      {"split", 35, Halves, Split},
      {"isolate", 35, TwoNodes, Isolate},
      {"kill", 35, OneNode, Kill},
      {"die-in-commit", 40, OneNode, DieInCommit},
      {"stop", 25, OneNode, Stop},
      {"torn-log", 20, OneNode, TearLog},
      {"power-loss", 40, OneNode, LosePower},
      {"blackout", 15, OneNode, BlackOut},
      {"fsync-fails", 15, OneNode, FailSync},
      {"write-fails", 15, OneNode, FailWrite},
      {"disk-full", 25, Full, FillDisk},
      {"slow-disk", 15, OneNode, SlowDisk},
      {"damage", 12, BadDisk, Damage},
      {"rot", 8, BadDisk, Rot, kLongMs},
      {"pause", 25, Paused, Pause},
      {"clock-leap", 12, Leap, LeapClock},
      {"clock-warp", 12, OneNode, WarpClock},
      {"wall-jump", 20, WallJump, JumpWall},
      {"flood", 10, Flooded, Flood},
      {"absence", 10, Away, Absent},
      {"wipe", 12, BadDisk, Wipe},
      {"restore", 15, Restored, Restore},
      {"client-crash", 20, OneClient, CrashClient},
      {"hostile-client", 10, OneNode, PushClock},
      {"member-add", 15, Joining, Join, kLongMs},
      {"member-remove", 12, Leaving, Leave, kLongMs},
      {"lossy-link", 25, Lossy, LossyLink},
      {"clock-change", 15, OneNode, ChangeClock},
  };
  return *kFaults;
}

const Fault* FindFault(const std::string& name) {
  for (const Fault& fault : Faults()) {
    if (name == fault.name) return &fault;
  }
  return nullptr;
}

}  // namespace lamppost::sim
