// A real lamppost-kv or lamppost-rpc. It keeps its port and data directory when it is restarted.
//
// Node (cluster.h) and RpcServer (rpc/testing/rpc_server.h) add the flags and the client of their program.
//
// Not thread-safe.
#ifndef LAMPPOST_TESTS_INTEGRATION_TESTING_SERVER_PROCESS_H_
#define LAMPPOST_TESTS_INTEGRATION_TESTING_SERVER_PROCESS_H_

#include <memory>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "tests/integration/testing/process.h"

namespace lamppost::testing {

class ServerProcess {
 public:
  // Kills the process. Prints the end of its log if the test has failed.
  virtual ~ServerProcess();

  // Starts the process without waiting for it to serve.
  absl::Status Launch();
  // Starts the process and waits until it serves.
  absl::Status Start();
  absl::Status WaitServing(absl::Duration limit = absl::Seconds(20));
  // Sends SIGTERM and returns the exit code.
  absl::StatusOr<int> Stop(absl::Duration limit = absl::Seconds(20));
  void Kill();    // SIGKILL.
  void Pause();   // SIGSTOP.
  void Resume();  // SIGCONT.

  int port() const { return port_; }
  std::string address() const { return address_; }
  const std::string& data_directory() const { return data_directory_; }
  std::string Log() const { return ReadFile(log_path_); }
  Process* process() { return process_.get(); }

 protected:
  // `name` appears in messages and file names. Port 0 stands for a free port, and an empty directory for a
  // new one.
  explicit ServerProcess(const std::string& name, const std::string& host = "127.0.0.1", int port = 0,
                         const std::string& data_directory = "");

 private:
  // Returns the command without --port and --data-dir.
  virtual std::vector<std::string> Command() const = 0;
  virtual bool IsServing() = 0;

  const std::string name_;
  const int port_;
  const std::string address_;
  const std::string data_directory_;
  const std::string log_path_;
  std::unique_ptr<Process> process_;
};

}  // namespace lamppost::testing

#endif  // LAMPPOST_TESTS_INTEGRATION_TESTING_SERVER_PROCESS_H_
