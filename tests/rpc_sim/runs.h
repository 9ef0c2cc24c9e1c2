// The functions of a simulated server. A run takes some time, has its effect at some moment in between, and
// reports progress. A crash of the server interrupts it before or after the effect. Some runs fail to start.
//
// Not thread-safe.
#ifndef LAMPPOST_TESTS_RPC_SIM_RUNS_H_
#define LAMPPOST_TESTS_RPC_SIM_RUNS_H_

#include <cstdint>
#include <functional>
#include <map>
#include <memory>

#include "services/rpc/core/function.h"
#include "tests/rpc_sim/journal.h"
#include "tests/rpc_sim/oracle.h"
#include "tests/rpc_sim/setup.h"

namespace lamppost::rpc::sim {

// One function in one incarnation of a server.
class Runs : public Runnable {
 public:
  struct Environment {
    Scheduler* scheduler;
    Journal* journal;
    Oracle* oracle;
    const IncarnationFacts* incarnation;
    std::shared_ptr<const bool> alive;  // False once the incarnation has ended.
    std::function<bool()> fails_to_start;
  };

  Runs(SimFunction function, Environment environment, Random random)
      : function_(std::move(function)), env_(std::move(environment)), random_(random) {}

  void Start(RunRequest request, RunSink* sink) override;
  void Kill(RunId run) override;

 private:
  struct Run {
    uint64_t start = 0;  // Its number in the oracle.
    RunSink* sink = nullptr;
  };
  void After(uint64_t delay_us, Scheduler::Action action);
  void End(RunId run, bool killed);

  const SimFunction function_;
  const Environment env_;
  Random random_;
  std::map<RunId, Run> runs_;
};

}  // namespace lamppost::rpc::sim

#endif  // LAMPPOST_TESTS_RPC_SIM_RUNS_H_
