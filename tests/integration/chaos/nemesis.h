// Injects the faults of a schedule, and undoes each when its time is over.
//
// Not thread-safe; for the thread that starts the processes.
#ifndef LAMPPOST_TESTS_INTEGRATION_CHAOS_NEMESIS_H_
#define LAMPPOST_TESTS_INTEGRATION_CHAOS_NEMESIS_H_

#include <cstdint>
#include <functional>
#include <map>
#include <string>
#include <vector>

#include "absl/time/time.h"
#include "tests/history/history.h"
#include "tests/integration/chaos/arena.h"
#include "tests/integration/chaos/schedule.h"

namespace lamppost::chaos {

class Nemesis {
 public:
  // `log` receives one line for each event. A node fails the run if it needs longer than `patience` to shut
  // down, or to answer after the faults.
  Nemesis(Arena* arena, std::vector<Strike> schedule, RunClock clock,
          std::function<void(const std::string&)> log, absl::Duration patience = absl::Seconds(20));

  // Runs the schedule for this long, then heals everything: every node runs and no fault remains. Calls
  // `observe` many times a second, on the calling thread.
  void Run(
      int64_t length_ms, const std::function<void()>& observe = [] {});

  // How often each kind of strike occurred.
  const std::map<StrikeKind, int>& strike_counts() const { return strike_counts_; }
  const std::vector<history::DiskLoss>& disk_losses() const { return disk_losses_; }
  // Unexpected events, such as a node that exited by itself or failed to shut down in order.
  const std::vector<std::string>& failures() const { return failures_; }

 private:
  enum class State { kWaiting, kActive, kOver };
  struct Planned {
    Strike strike;
    State state = State::kWaiting;
  };
  struct NodeState {
    bool should_run = true;
    bool is_paused = false;
    bool is_early = false;         // It got SIGTERM before it was ready to handle signals.
    int64_t full_until_ms = 0;     // Its disk is full until then.
    int64_t may_end_until_ms = 0;  // Until then it may exit because of a failed commit.
  };

  int64_t NowMs() const;
  void Begin(Planned* planned);
  void End(Planned* planned);
  absl::Status BeginOnProcess(const Strike& strike);
  void EndOnProcess(const Strike& strike);
  void Wipe(int node);
  void ApplyFaults();
  bool IsDue(const Planned& planned) const;
  void AwaitShutdown(int node);
  // Starts the node unless it is running.
  void EnsureRunning(int node);
  // Restarts nodes that have exited by themselves. Each such exit is a failure unless a full disk explains
  // it.
  void HandleUnexpectedExits();
  // Records the version vectors of all running nodes, because a killed node cannot report its own any more.
  void PollVersionVector();
  void Heal();
  void Fail(const std::string& what);

  Arena* const arena_;
  const RunClock clock_;
  const std::function<void(const std::string&)> log_;
  const absl::Duration patience_;
  uint64_t begin_us_ = 0;
  std::vector<Planned> schedule_;
  std::vector<NodeState> nodes_;
  int64_t next_poll_ms_ = 0;  // When PollVersionVector polls the nodes next.
  std::map<StrikeKind, int> strike_counts_;
  std::vector<history::DiskLoss> disk_losses_;
  std::vector<std::string> failures_;
};

}  // namespace lamppost::chaos

#endif  // LAMPPOST_TESTS_INTEGRATION_CHAOS_NEMESIS_H_
