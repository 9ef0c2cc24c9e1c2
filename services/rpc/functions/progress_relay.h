// Limits the rate at which a run's progress and output reach its sink, but always delivers the latest
// progress.
//
// Host thread only.
#ifndef LAMPPOST_SERVICES_RPC_FUNCTIONS_PROGRESS_RELAY_H_
#define LAMPPOST_SERVICES_RPC_FUNCTIONS_PROGRESS_RELAY_H_

#include <cstdint>
#include <functional>
#include <optional>
#include <utility>

#include "services/rpc/core/function.h"
#include "services/rpc/functions/program_host.h"

namespace lamppost::rpc {

class ProgressRelay {
 public:
  static constexpr uint64_t kIntervalMs = 20;
  static constexpr uint64_t kOutputDelayMs = 200;

  ProgressRelay(ProgramHost* host, RunId run, RunSink* sink) : host_(host), run_(run), sink_(sink) {}
  ~ProgressRelay() {
    if (timer_) host_->Cancel(*timer_);
    if (output_timer_) host_->Cancel(*output_timer_);
  }
  ProgressRelay(const ProgressRelay&) = delete;
  ProgressRelay& operator=(const ProgressRelay&) = delete;

  void Report(Progress progress) {
    newest_ = std::move(progress);
    if (!timer_) Send();
  }
  // Notes that the program has printed something. Calls `read` after a delay, unless this object is gone by
  // then.
  void Printed(std::function<ProgramReport()> read) {
    if (output_timer_) return;
    output_timer_ = host_->RunAfter(kOutputDelayMs, [this, read = std::move(read)] {
      output_timer_.reset();
      sink_->Printed(run_, read());
    });
  }
  // Delivers pending progress. Call it before reporting the end of the run.
  void Flush() {
    if (newest_) sink_->Progressed(run_, *std::exchange(newest_, std::nullopt));
  }

 private:
  void Send() {
    Flush();
    timer_ = host_->RunAfter(kIntervalMs, [this] {
      timer_.reset();
      if (newest_) Send();
    });
  }

  ProgramHost* const host_;
  const RunId run_;
  RunSink* const sink_;
  std::optional<Progress> newest_;
  std::optional<ProgramHost::TimerId> timer_;
  std::optional<ProgramHost::TimerId> output_timer_;
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_FUNCTIONS_PROGRESS_RELAY_H_
