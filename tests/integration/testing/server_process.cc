#include "tests/integration/testing/server_process.h"

#include <signal.h>

#include <iostream>
#include <utility>

#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"
#include "tests/integration/testing/ports.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {

ServerProcess::ServerProcess(const std::string& name, const std::string& host, int port,
                             const std::string& data_directory)
    : name_(name),
      port_(port != 0 ? port : ReservePort().value()),
      address_(absl::StrCat(host, ":", port_)),
      data_directory_(data_directory.empty() ? NewTestPath(name + "-data") : data_directory),
      log_path_(NewTestPath(name + ".log")) {}

ServerProcess::~ServerProcess() {
  constexpr size_t kShownLogBytes = 4000;
  Kill();
  if (!::testing::Test::HasFailure()) return;
  const std::string log = Log();
  const size_t begin = log.size() > kShownLogBytes ? log.size() - kShownLogBytes : 0;
  std::cerr << "---- " << (begin > 0 ? "end of the " : "") << "log of " << name_ << " at " << address_ << "\n"
            << log.substr(begin) << "----\n";
}

absl::Status ServerProcess::Launch() {
  std::vector<std::string> command = Command();
  command.insert(command.end(), {"--port", absl::StrCat(port_), "--data-dir", data_directory_});
  absl::StatusOr<std::unique_ptr<Process>> process =
      Process::Start({.command = command, .output_path = log_path_});
  if (!process.ok()) return process.status();
  process_ = *std::move(process);
  return absl::OkStatus();
}

absl::Status ServerProcess::Start() {
  if (absl::Status status = Launch(); !status.ok()) return status;
  return WaitServing();
}

absl::Status ServerProcess::WaitServing(absl::Duration limit) {
  const absl::Status status =
      WaitFor(name_ + " to serve", limit, [this] { return !process_->IsRunning() || IsServing(); });
  if (status.ok() && !process_->IsRunning())
    return absl::UnavailableError(absl::StrCat(name_, " exited before it served: ", Log()));
  return status;
}

absl::StatusOr<int> ServerProcess::Stop(absl::Duration limit) {
  return process_->Stop(limit);
}

void ServerProcess::Kill() {
  if (process_) process_->Kill();
}

void ServerProcess::Pause() {
  process_->Signal(SIGSTOP);
}

void ServerProcess::Resume() {
  process_->Signal(SIGCONT);
}

}  // namespace lamppost::testing
