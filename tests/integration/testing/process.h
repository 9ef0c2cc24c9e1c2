// Child processes of a test or a benchmark.
//
// Not thread-safe. A child dies with the thread that started it, so start children only from the test's main
// thread.
#ifndef LAMPPOST_TESTS_INTEGRATION_TESTING_PROCESS_H_
#define LAMPPOST_TESTS_INTEGRATION_TESTING_PROCESS_H_

#include <sys/types.h>

#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"

namespace lamppost::testing {

struct ProcessOptions {
  std::vector<std::string> command = {};                // The program and its arguments.
  std::map<std::string, std::string> environment = {};  // Added to the test's own, except GRPC_….
  std::string input_path = {};                          // Standard input. Empty: none.
  std::string output_path = {};                         // Standard output is appended here.
  std::string error_path = {};                          // Standard error. Empty: same as output_path.
  std::string directory = {};                           // The working directory. Empty: that of the test.
};

class Process {
 public:
  static absl::StatusOr<std::unique_ptr<Process>> Start(const ProcessOptions& options);
  // Kills the child if it is still running.
  ~Process();
  Process(const Process&) = delete;
  Process& operator=(const Process&) = delete;

  pid_t pid() const { return pid_; }
  void Signal(int signal);
  bool IsRunning();
  // OK while the child runs. Otherwise an error with its exit code and the end of its error output.
  absl::Status CheckRunning();
  // Returns the exit code, or 128 + the number of the signal that ended the child. DEADLINE_EXCEEDED if it is
  // still running after `limit`.
  absl::StatusOr<int> Wait(absl::Duration limit);
  // Sends SIGTERM and waits, with the results of Wait.
  absl::StatusOr<int> Stop(absl::Duration limit);
  void Kill();

  // These return 0 if the child is not running.
  uint64_t MemoryBytes() const { return StatusBytes("VmRSS"); }
  uint64_t PeakMemoryBytes() const { return StatusBytes("VmHWM"); }  // Since the start or ResetPeakMemory.
  double CpuSeconds() const;                                         // Of all its threads.

  void ResetPeakMemory() const;
  // Whether the child blocks the signal, as programs do that handle signals on a thread of their own.
  bool Blocks(int signal) const;

 private:
  // Returns the words after "NAME:" in /proc/PID/status. Empty if the child is not running.
  std::vector<std::string> StatusWords(const std::string& name) const;
  uint64_t StatusBytes(const std::string& name) const;

  Process(pid_t pid, ProcessOptions options) : pid_(pid), options_(std::move(options)) {}

  const pid_t pid_;
  const ProcessOptions options_;
  bool reaped_ = false;
  int exit_code_ = 0;
};

// The result of a program.
struct Finished {
  int exit_code = -1;  // -1: it did not start, or not end in time.
  std::string out;
  std::string err;
};
// Runs a program to its end and returns its output. Chooses the output paths of `options` itself. Kills the
// program after `limit`.
Finished RunToEnd(ProcessOptions options, absl::Duration limit);

// Returns a new path in the test's own directory. Its name begins with `stem`.
std::string NewTestPath(const std::string& stem);
// Returns the contents of the file, or an empty string if it does not exist.
std::string ReadFile(const std::string& path);

}  // namespace lamppost::testing

#endif  // LAMPPOST_TESTS_INTEGRATION_TESTING_PROCESS_H_
