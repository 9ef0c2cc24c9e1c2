// Runs a program once for each call, with the params on its standard input and the result on its standard
// output.
#ifndef LAMPPOST_SERVICES_RPC_FUNCTIONS_PROCESS_RUNNABLE_H_
#define LAMPPOST_SERVICES_RPC_FUNCTIONS_PROCESS_RUNNABLE_H_

#include <map>
#include <memory>

#include "services/rpc/core/function.h"
#include "services/rpc/functions/launch_messages.h"
#include "services/rpc/functions/program_host.h"
#include "services/rpc/functions/program_output.h"

namespace lamppost::rpc {

// The end of a run:
//
//   exit code 0            the JSON or text on standard output; or RESULT_NOT_JSON, RESULT_NOT_TEXT,
//                          RESULT_TOO_LARGE, RESULT_TOO_DEEP, RESULT_NOT_EXACT
//   another exit code      {"error": {"reason": …, "message": …}} on standard output; otherwise EXIT_CODE
//   a signal               SIGNAL
//   a limit is exceeded    the program is killed: MEMORY_LIMIT, CPU_LIMIT
//   failure to start       kNotStarted
//
// Lines "progress PERCENT [MESSAGE]" on its error output, and "PERCENT [MESSAGE]" on descriptor 3, report
// progress. The program may write any amount of output. The run ends when all its processes are gone; those
// that outlive the program for too long are killed and counted (see ProgramLimits and ProgramReport).
class ProcessRunnable final : public Runnable {
 public:
  // `program` lacks the environment variables that differ for each run.
  ProcessRunnable(std::shared_ptr<ProgramHost> host, ProgramSpec program,
                  ResultFormat format = ResultFormat::kJson);

  void Start(RunRequest request, RunSink* sink) override;
  void Kill(RunId run) override;

 private:
  class Run;
  using Runs = std::map<RunId, std::weak_ptr<Run>>;

  const std::shared_ptr<ProgramHost> host_;
  const std::shared_ptr<const ProgramSpec> program_;
  const ResultFormat format_;
  const std::shared_ptr<Runs> runs_;  // Host thread only.
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_FUNCTIONS_PROCESS_RUNNABLE_H_
