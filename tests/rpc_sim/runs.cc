#include "tests/rpc_sim/runs.h"

#include <utility>

namespace lamppost::rpc::sim {

void Runs::After(uint64_t delay_us, Scheduler::Action action) {
  env_.scheduler->After(delay_us, [alive = env_.alive, action = std::move(action)] {
    if (*alive) action();
  });
}

void Runs::Start(RunRequest request, RunSink* sink) {
  if (env_.fails_to_start()) {
    env_.journal->Strike(Fault::kNotStarted);
    env_.journal->Log("S", env_.incarnation->server, " cannot start ", ToString(request.id));
    env_.oracle->NotStarted(*env_.incarnation, request);
    FunctionError error;
    error.reason = kNotStarted;
    const uint64_t delay_us =
        random_.Below(random_.Percent(70) ? 30'000 : 1'000'000);  // May outlast a lease.
    return After(delay_us, [sink, run = request.run, error] { sink->Finished(run, error, {}); });
  }
  const uint64_t start = env_.oracle->Started(*env_.incarnation, function_.spec, request);
  const RunId run = request.run;
  env_.journal->Log("S", env_.incarnation->server, " runs ", function_.spec.name, " for ",
                    ToString(request.id), ": run ", start, " (run ", run, " of the server)");
  runs_[run] = {start, sink};
  if (random_.Percent(10)) {  // Ends immediately.
    env_.oracle->TookEffect(start);
    return End(run, false);
  }
  const uint64_t length_us = random_.Between(100, function_.run_ms_max * 1000);
  After(random_.Below(length_us), [this, run, start] {
    if (runs_.count(run) > 0) env_.oracle->TookEffect(start);
  });
  After(random_.Below(length_us), [this, run] {
    const auto it = runs_.find(run);
    if (it != runs_.end()) it->second.sink->Progressed(run, {0.5, "half"});
  });
  After(length_us, [this, run] { End(run, false); });
}

void Runs::Kill(RunId run) {
  if (runs_.count(run) == 0) return;
  if (random_.Percent(30)) return env_.journal->Strike(Fault::kKillTooLate);
  After(random_.Below(30'000), [this, run] { End(run, true); });
}

void Runs::End(RunId run, bool killed) {
  const auto it = runs_.find(run);
  if (it == runs_.end()) return;
  const Run ended = it->second;
  runs_.erase(it);
  env_.oracle->RunEnded(ended.start);
  env_.journal->Log("run ", ended.start, killed ? " is killed" : " ends");
  if (killed) {
    FunctionError error;
    error.reason = kKilled;
    return ended.sink->Finished(run, error, {});
  }
  if (function_.end == SimFunction::End::kFails) {
    FunctionError error;
    error.reason = "FAILED";
    error.exit_code = static_cast<int>(ended.start);
    return ended.sink->Finished(run, error, {});
  }
  ended.sink->Finished(run, MakeResult(Json{{"start", ended.start}}, function_.spec.result_bytes_max), {});
}

}  // namespace lamppost::rpc::sim
