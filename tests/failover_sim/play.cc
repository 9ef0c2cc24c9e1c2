#include "tests/failover_sim/play.h"

#include <algorithm>
#include <map>
#include <string>

#include "absl/strings/escaping.h"
#include "services/kv/core/testing/store_audit.h"
#include "tests/failover_sim/clients.h"
#include "tests/failover_sim/faults.h"
#include "tests/failover_sim/node.h"

namespace lamppost::kv::failover_sim {
namespace {

constexpr uint64_t kConvergeMs = 60'000;

std::map<std::string, Version> ValuesOf(const Node& node) {
  return testing::Dump(node.disk(), testing::Tombstones::kLeftOut);
}

std::string FirstDifference(const Node& a, const Node& b) {
  const std::map<std::string, Version> values[] = {ValuesOf(a), ValuesOf(b)};
  const auto [first, second] = std::ranges::mismatch(values[0], values[1]);
  const auto text = [](const auto& at, const auto& all) {
    return at == all.end()
               ? "nothing"
               : absl::StrCat(absl::CHexEscape(at->first), " of ", ToString(at->second.timestamp));
  };
  return absl::StrCat(text(first, values[0]), " against ", text(second, values[1]));
}

// Returns the first reason why the cluster is not at rest, or nothing.
std::string WhyNotConverged(const Cluster& cluster, const Faults& faults) {
  if (faults.SettledPrimary() == nullptr) return "the nodes are not in sync with one primary";
  for (const auto& node : cluster.nodes) {
    const std::string id = NodeId(node->index());
    if (!node->replica().Converged())
      return id + " does not have the content hash of its peers: " +
             FirstDifference(*cluster.nodes.front(), *cluster.nodes.back());
    if (node->HasUndoLog()) return id + " has an undo log";
    // The sweep records lost elements. An element of an unfinished Sync waits for its header.
    const DataState& data = node->replica().data_state();
    if (data.sweeps > 0 && data.received.IsCoveredBy(data.version_vector)) return id + " is still sweeping";
  }
  const std::map<std::string, Version> values = ValuesOf(*cluster.nodes.front());
  for (const auto& node : cluster.nodes) {
    const std::string id = NodeId(node->index());
    if (ValuesOf(*node) != values) return id + " has other data than A";
    if (const std::string damage = testing::Audit(node->disk()); !damage.empty()) return id + ": " + damage;
  }
  return "";
}

bool Converge(const Faults& faults, Cluster* cluster) {
  Run& run = cluster->run;
  std::string why;
  for (const uint64_t limit_ms = run.now_ms() + kConvergeMs; run.now_ms() < limit_ms;) {
    run.scheduler.RunUntil(run.scheduler.now_us() + 300'000);
    why = WhyNotConverged(*cluster, faults);
    if (why.empty()) return true;
  }
  run.Fail("converges", why);
  return false;
}

void ConsultOracle(Cluster* cluster) {
  Run& run = cluster->run;
  const oracle::Verdict verdict = cluster->recorder.Judge(cluster->nodes.front()->disk());
  for (const auto& [fate, count] : verdict.fates) run.findings.counts["writes " + fate] += count;
  for (const auto& [name, count] : verdict.exemptions)
    run.findings.counts["writes exempt as " + name] += count;
  for (const std::string& line : verdict.evidence) run.Log("EVIDENCE ", line);
  for (const std::string& loss : verdict.losses) run.Fail("oracle", loss);
}

// A last client reads all keys.
void CheckData(Node* primary, const Clients& clients, Cluster* cluster) {
  const CallPtr call = std::make_shared<Call>();
  for (const char* const key : kRedisKeys) call->commands.push_back({.key = key});
  call->reply = primary->Read(call);
  clients.retriers().CheckCounters(*primary);
  if (!cluster->run.setup.KeepsDisks()) return;
  const std::map<std::string, Version> values = ValuesOf(*primary);
  for (const std::string& key : clients.grpc_keys()) {
    cluster->run.Count("check grpc");
    if (!values.contains(key) && !cluster->evicted_keys.contains(key))
      cluster->run.Fail("grpc", absl::StrCat("the key ", key, " is lost"));
  }
}

}  // namespace

Findings Play(Family family, uint64_t seed, std::ostream* log) {
  Cluster cluster(family, seed, log);
  Run& run = cluster.run;
  Clients clients(&cluster);
  Faults faults(&cluster, &clients);
  const bool is_settled = faults.Play();
  clients.Stop();
  run.Count("check converges");
  if (is_settled && Converge(faults, &cluster)) {
    CheckData(faults.SettledPrimary(), clients, &cluster);
    ConsultOracle(&cluster);
  }
  if (run.scheduler.IsExhausted()) run.Fail("converges", "the run has too many events");
  if (run.setup.KeepsPromises()) cluster.history.Check(&run);
  return run.findings;
}

}  // namespace lamppost::kv::failover_sim
