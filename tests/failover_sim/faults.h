// Strikes the faults of a run, and checks how the cluster reacts to each of them.
//
// Not thread-safe.
#ifndef LAMPPOST_TESTS_FAILOVER_SIM_FAULTS_H_
#define LAMPPOST_TESTS_FAILOVER_SIM_FAULTS_H_

#include <cstdint>
#include <deque>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "tests/failover_sim/clients.h"
#include "tests/failover_sim/node.h"

namespace lamppost::kv::failover_sim {

class Faults {
 public:
  Faults(Cluster* cluster, Clients* clients) : cluster_(cluster), run_(&cluster->run), clients_(clients) {}

  // Starts the nodes, and advances the time until all faults have ended. Returns false if the nodes have not
  // got in sync after one of them.
  bool Play();
  // Returns the primary if all nodes are in sync with it, and a witness's record names them.
  Node* SettledPrimary() const;

 private:
  // Each begins a fault of `victim`, plans its end, and returns its duration in milliseconds.
  using Begin = uint64_t (Faults::*)(Node* victim);
  uint64_t Kill(Node* victim);
  uint64_t KillAll(Node* victim);
  uint64_t LosePowerDuringFlush(Node* victim);
  uint64_t Terminate(Node* victim);
  uint64_t HandOver(Node* victim);
  uint64_t Hang(Node* victim);
  uint64_t StallDriver(Node* victim);
  uint64_t RunLongCommand(Node* victim);
  uint64_t RunLongCommit(Node* victim);
  uint64_t StallCommit(Node* victim);
  uint64_t RestartDuringLongStep(Node* victim);
  uint64_t SlowDisk(Node* victim);
  uint64_t SlowAllDisks(Node* victim);
  uint64_t StallDisk(Node* victim);
  uint64_t SlowLink(Node* victim);
  uint64_t BreakConnections(Node* victim);
  uint64_t Burst(Node* victim);
  uint64_t Overflow(Node* victim);
  uint64_t WakeAlone(Node* victim);
  uint64_t FillDisk(Node* victim);
  uint64_t ReplaceDisk(Node* victim);
  uint64_t LoseSource(Node* victim);
  uint64_t Isolate(Node* victim);
  uint64_t CutOneWay(Node* victim);
  // Only with a witness.
  uint64_t StopWitness(Node* victim);
  uint64_t CutFromWitness(Node* victim);
  uint64_t IsolateHost(Node* victim);
  uint64_t Flap(Node* victim);
  uint64_t DelayClaims(Node* victim);
  uint64_t DelayRelease(Node* victim);
  uint64_t RestartInCut(Node* victim);
  uint64_t InterruptElection(Node* victim);
  uint64_t LoseForGood(Node* victim);
  uint64_t ChangeWitness(Node* victim);

  Node* InSyncPrimary() const;
  bool IsRecorded() const;
  void Strike();
  void Wait(uint64_t duration_ms);
  bool AwaitSettled();
  void ActAsOperator();
  void EmptyDisk(Node* victim);
  uint64_t DrawDurationMs();
  uint64_t DrawCutMs(uint64_t limit_ms);
  uint64_t DrawLongStepMs();
  Node* OtherThan(const Node* node) const { return cluster_->nodes[1 - node->index()].get(); }
  uint64_t RestartLater(Node* victim, uint64_t down_ms);
  uint64_t KillPrimarySoon(uint64_t within_ms);
  void KillPrimaryBy(uint64_t limit_ms);
  uint64_t SlowDiskFor(Node* victim, uint64_t flush_ms, uint64_t duration_ms);
  void CutPath(const Node* opener, const Node* acceptor, uint64_t duration_ms);
  void CutBothPaths(const Node* victim, uint64_t duration_ms);
  void CutWitnessLink(const Node* node, uint64_t duration_ms);
  uint64_t DrawWitnessedCutMs();
  void CutInElection(Node* victim, uint64_t limit_ms);
  void RestartWithWitnesses(Node* node, std::deque<std::string> urls);
  void ExpectService(const Node* except, uint64_t limit_ms, uint64_t slow_ms = 0);
  void ExpectSteadiness(const Node* except);
  void ExpectNoChange();
  void CheckSteadiness();
  void CheckComplete(const Node& primary);

  Cluster* const cluster_;
  Run* const run_;
  Clients* const clients_;
  uint64_t ends_ms_ = 0;                                 // Of all faults and their probes so far.
  std::vector<std::unique_ptr<sim::Disk>> backups_;      // By node. Null once it has been used.
  std::vector<std::optional<uint64_t>> route_versions_;  // By node: the one that its route must keep.
  uint64_t witnesses_ = 1;                               // The number of URLs so far.
  bool is_changing_witness_ = false;
};

}  // namespace lamppost::kv::failover_sim

#endif  // LAMPPOST_TESTS_FAILOVER_SIM_FAULTS_H_
