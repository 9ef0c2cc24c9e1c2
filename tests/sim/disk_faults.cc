#include "tests/sim/disk_faults.h"

#include <memory>
#include <string>
#include <utility>

#include "absl/strings/str_cat.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/testing/store_audit.h"
#include "services/kv/core/value/limits.h"
#include "tests/sim/world.h"

namespace lamppost::sim {
namespace {

// Causes a commit, and announces that the process will end. Returns false if the node cannot commit now.
bool ExpectFailure(World* world, const Strike& strike) {
  const Node* node = world->node(strike.node);
  if (!node->IsUp() || node->IsPaused() || node->IsTrapped()) return false;
  world->WillStop(strike.node, strike.fault, strike.for_ms);
  world->CauseCommit(strike.node);
  return true;
}

}  // namespace

bool FailSync(World* world, const Strike& strike) {
  if (!ExpectFailure(world, strike)) return false;
  world->node(strike.node)->FailNextFsync();
  return true;
}

bool FailWrite(World* world, const Strike& strike) {
  if (!ExpectFailure(world, strike)) return false;
  Disk* const disk = world->node(strike.node)->disk();
  disk->FailNext(strike.amount % 2 == 0 ? Disk::Failure::kNotWritten : Disk::Failure::kWritten);
  return true;
}

bool FillDisk(World* world, const Strike& strike) {
  if (!world->node(strike.node)->IsUp()) return false;
  world->Struck(strike.fault);
  world->Note(absl::StrCat("the disk of ", NodeId(strike.node), " is full"));
  // The random duration also chooses how much of the reserve is left.
  constexpr kv::Exempt kExempt[] = {kv::Exempt::kDeletions, kv::Exempt::kNothing,
                                    kv::Exempt::kDeletionsAndPeers};
  world->node(strike.node)->SetDiskFull(kExempt[strike.for_ms % 3]);
  world->scheduler()->AfterMs(strike.for_ms,
                              [world, strike] { world->node(strike.node)->SetDiskFull(std::nullopt); });
  return true;
}

bool SlowDisk(World* world, const Strike& strike) {
  world->Struck(strike.fault);
  const uint64_t extra_us = 1000 * (20 + strike.for_ms / 10);
  if (strike.amount % 2 == 0) {
    world->node(strike.node)->SlowDisk(extra_us);
  } else {
    world->node(strike.node)->SlowFsyncs(extra_us);
  }
  world->scheduler()->AfterMs(strike.for_ms, [world, strike] { world->node(strike.node)->SlowDisk(0); });
  return true;
}

bool Damage(World* world, const Strike& strike) {
  const kv::Space spaces[] = {kv::Space::kData, kv::Space::kData, kv::Space::kLog, kv::Space::kMeta};
  if (!world->node(strike.node)->disk()->DamageOne(spaces[strike.amount % 4], world->random())) return false;
  world->Note(absl::StrCat("a record on the disk of ", NodeId(strike.node), " is damaged"));
  // Other damage stays unnoticed until a start fails or the faults end.
  if (strike.amount % 4 == 1) world->ScrubAfter(strike.node, strike.for_ms);
  world->Struck(strike.fault);
  return true;
}

bool Wipe(World* world, const Strike& strike) {
  world->Struck(strike.fault);
  world->Note(absl::StrCat("the disk of ", NodeId(strike.node), " is replaced by an empty one"));
  world->ExchangeDisk(strike.node, std::make_unique<Disk>(), strike.for_ms);
  return true;
}

void DeleteElsewhere(World* world, NodeIndex node, uint64_t for_ms) {
  for (ClientIndex i = 0; i < 5; ++i) {
    world->scheduler()->AfterMs(for_ms * (i + 1) / 7, [world, node, i] {
      ClientOperation client_operation;
      client_operation.act = Act::kDelete;
      client_operation.client = world->plan().clients + i;
      client_operation.node = (node + 1 + i % (world->plan().nodes - 1)) % world->plan().nodes;
      client_operation.keys = {i};
      client_operation.named = true;
      world->client(client_operation.client)->Take(client_operation);
    });
  }
}

// Whether this copy of the disk lacks a present member that no other initial member has recorded.
bool LacksAMember(World* world, NodeIndex node, const Disk& copy) {
  const NodeIndex first_spare = world->plan().nodes;
  for (NodeIndex spare = first_spare; spare < first_spare + world->plan().spares; ++spare) {
    if (spare == node || RecordsMember(copy, spare) || !RecordsMember(*world->node(node)->disk(), spare))
      continue;
    bool is_recorded = false;
    for (NodeIndex other = 0; other < first_spare; ++other) {
      is_recorded |= other != node && RecordsMember(*world->node(other)->disk(), spare);
    }
    if (!is_recorded) return true;
  }
  return false;
}

// Copies the disk now, like a snapshot of the volume, and restores the copy once it is old enough.
//
// Does nothing if the disk has been replaced in the meantime, because the copy then belongs to another
// history. The same applies if the copy lacks a new member that no other node knows
// (docs/internals/testing.md, "What is not covered").
bool Restore(World* world, const Strike& strike) {
  const uint64_t exchanges = world->DiskExchanges(strike.node);
  const std::shared_ptr<Disk> copy = world->node(strike.node)->disk()->DurableCopy();
  DeleteElsewhere(world, strike.node, strike.amount / 2);
  world->scheduler()->AfterMs(strike.amount, [world, strike, copy, exchanges] {
    if (world->IsHealed() || world->DiskExchanges(strike.node) != exchanges) return;
    if (LacksAMember(world, strike.node, *copy)) return world->GiveUp(strike.fault);
    world->Struck(strike.fault);
    world->Note(absl::StrCat("the disk of ", NodeId(strike.node), " is replaced by a copy from ",
                             strike.amount, " ms ago"));
    world->ExchangeDisk(strike.node, copy->Copy(), strike.for_ms);
  });
  return true;
}

// Removes a version without a trace. All other nodes must have it, or a higher one, on stable storage.
bool Rot(World* world, const Strike& strike) {
  if (!world->node(strike.node)->IsUp()) return false;
  for (NodeIndex node = 0; node < world->plan().nodes; ++node) {
    if (!world->node(node)->disk()->IsDamaged()) continue;
    world->GiveUp(strike.fault);  // A disk is damaged already, and not all disks may fail.
    return true;
  }
  const auto all_others_hold = [&](const std::string& key, const Timestamp& at_least) {
    for (NodeIndex other = 0; other < world->plan().nodes; ++other) {
      if (other == strike.node) continue;
      const auto& held = world->facts()->DurablyHeldBy(other);
      const auto it = held.find(key);
      if (it == held.end() || it->second < at_least) return false;
    }
    return true;
  };
  std::unique_ptr<Disk> copy = world->node(strike.node)->disk()->DurableCopy();
  for (const auto& [key, version] : kv::testing::Dump(*copy, kv::testing::Tombstones::kLeftOut)) {
    if (kv::IsSystemKey(key) || !all_others_hold(key, version.timestamp)) continue;
    copy->LoseVersion(key);
    world->Struck(strike.fault);
    world->Note(absl::StrCat("the disk of ", NodeId(strike.node), " silently loses the version of ", key));
    world->ExchangeDisk(strike.node, std::move(copy), strike.for_ms);
    world->facts()->NoteRot(key, version);
    return true;
  }
  world->CauseCommit(strike.node);  // Creates a version for the next attempt.
  if (world->scheduler()->now_ms() < world->plan().faults_end_ms) return false;
  world->GiveUp(strike.fault);  // There was no suitable key until the end.
  return true;
}

}  // namespace lamppost::sim
