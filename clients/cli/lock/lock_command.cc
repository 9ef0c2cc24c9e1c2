// The lock command.
#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <cerrno>
#include <cstdint>
#include <cstring>
#include <memory>
#include <string>
#include <thread>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/time/time.h"
#include "clients/cli/arguments/lock_arguments.h"
#include "clients/cli/context/context.h"
#include "clients/cli/io/json_output.h"
#include "clients/cli/io/program.h"
#include "clients/cli/lock/commands.h"
#include "clients/cli/lock/process_group.h"
#include "clients/cpp/lock.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/common/text.h"

namespace lamppost::cli {
namespace {

// As in a shell.
constexpr int kExitCannotRun = 126;
constexpr int kExitNotFound = 127;
constexpr int kExitBySignal = 128;

// A script's output may still be in a filter that the shell does not wait for, as after `exec > >(tee log)`.
constexpr int64_t kLingerMs = 1000;

// Receives the signals that the lock command forwards. Create it before any thread that does not block them.
class SignalQueue {
 public:
  SignalQueue() {
    sigemptyset(&awaited_);
    sigaddset(&awaited_, SIGCHLD);
    for (const int signal :
         {SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, SIGALRM, SIGTSTP, SIGWINCH}) {
      struct sigaction action = {};
      sigaction(signal, nullptr, &action);
      if (action.sa_handler != SIG_IGN) sigaddset(&awaited_, signal);  // Respects nohup.
    }
    sigset_t blocked = awaited_;
    // The terminal sends these to a whole job. They must not stop the renewals while the command runs on.
    for (const int signal : {SIGTSTP, SIGTTIN, SIGTTOU}) sigaddset(&blocked, signal);
    pthread_sigmask(SIG_BLOCK, &blocked, &blocked_before_);
  }

  // Returns the next signal, or 0 after the timeout, after Wake, or if a child has changed.
  int Next(int64_t timeout_ms) const {
    const timespec timeout = absl::ToTimespec(absl::Milliseconds(timeout_ms));
    const int signal = sigtimedwait(&awaited_, nullptr, &timeout);
    return signal < 0 || signal == SIGCHLD ? 0 : signal;
  }
  // As Next, for the time without a command. Returns only signals that end a process.
  int NextEnding(int64_t timeout_ms) const {
    const int signal = Next(timeout_ms);
    if (signal == SIGTSTP) raise(SIGSTOP);
    return signal == SIGTSTP || signal == SIGWINCH ? 0 : signal;
  }
  // Thread-safe.
  void Wake() const { pthread_kill(thread_, SIGCHLD); }
  // Lets Ctrl-C end the process at once. Other signals stay blocked, because senders such as timeout(1)
  // repeat them.
  static void AllowInterrupt() {
    sigset_t interrupt;
    sigemptyset(&interrupt);
    sigaddset(&interrupt, SIGINT);
    pthread_sigmask(SIG_UNBLOCK, &interrupt, nullptr);
  }
  const sigset_t& blocked_before() const { return blocked_before_; }

 private:
  const pthread_t thread_ = pthread_self();
  sigset_t awaited_;
  sigset_t blocked_before_;
};

class LockCommand {
 public:
  explicit LockCommand(Context* context)
      : context_(context),
        arguments_(context->arguments().lock),
        check_interval_ms_(std::min<int64_t>(100, arguments_.options.ttl_ms / 100)),
        client_(context->MakeClient()),
        lock_(client_.get(), arguments_.name, arguments_.options) {}

  int Run() {
    const absl::Status acquired = Acquire();
    if (!acquired.ok() && ending_signal_ == 0) return ReportNotAcquired(acquired);
    int exit_code = kExitDone;
    if (ending_signal_ == 0 && lock_.held()) exit_code = arguments_.command.empty() ? Hold() : RunCommand();
    // Errors are printed only now, because a full pipe must not delay the end of the command.
    const absl::Status released = lock_.Release();
    if (ErrorReason(released) == reasons::kLockLost) {
      context_->Report(released);
      return kExitLockLost;
    }
    if (!released.ok()) {
      context_->Report(WithMessage(
          released, absl::StrCat("cannot release the lock, so waiters may have to wait for its TTL: ",
                                 released.message())));
    }
    if (ending_signal_ == SIGINT) {
      // A shell leaves its loop after Ctrl-C only if the signal itself has ended the process.
      SignalQueue::AllowInterrupt();
      raise(SIGINT);
    }
    return ending_signal_ == 0 ? exit_code : kExitBySignal + ending_signal_;
  }

 private:
  // A signal cancels the wait, and sets ending_signal_.
  absl::Status Acquire() {
    absl::Status status;
    std::atomic<bool> is_done = false;
    std::thread waiter([&] {
      status = lock_.Acquire();
      is_done = true;
      signals_.Wake();
    });
    while (!is_done && ending_signal_ == 0) ending_signal_ = signals_.NextEnding(kDurationMsMax);
    if (ending_signal_ != 0) {
      lock_.Cancel();
      SignalQueue::AllowInterrupt();
    }
    waiter.join();
    return status;
  }

  int ReportNotAcquired(const absl::Status& status) {
    const int exit_code = context_->Report(status);
    return ErrorReason(status) == reasons::kLockNotAcquired ? kExitLockNotAcquired : exit_code;
  }

  int Hold() {
    const std::string token = absl::StrCat(lock_.token());
    const OutputFormat format = context_->arguments().format;
    const Json json = {{"name", arguments_.name}, {"value", lock_.value()}, {"token", lock_.token()}};
    context_->Print((format == OutputFormat::kJson ? Line(json)
                     : format == OutputFormat::kRaw
                         ? token
                         : absl::StrCat("holding ", Printable(arguments_.name), " with the token ", token)) +
                    "\n");
    while (lock_.held() && signals_.NextEnding(check_interval_ms_) == 0) continue;
    return kExitDone;
  }

  // Returns once the command's whole group has ended.
  int RunCommand() {
    ProcessGroup group;
    const int error = group.Start(arguments_.command,
                                  EnvironmentWith({{kLockNameVariable, arguments_.name},
                                                   {kLockValueVariable, lock_.value()},
                                                   {kLockTokenVariable, absl::StrCat(lock_.token())}}),
                                  signals_.blocked_before());
    if (error != 0) {
      context_->Report(MakeError(absl::StatusCode::kFailedPrecondition, reasons::kCommandFailed,
                                 absl::StrCat("cannot run ", arguments_.command[0], ": ", strerror(error))));
      return error == ENOENT ? kExitNotFound : kExitCannotRun;
    }
    Supervise(&group);
    const int status = *group.wait_status();
    if (WIFSIGNALED(status)) ending_signal_ = WTERMSIG(status);
    return WEXITSTATUS(status);
  }

  // | case                            | SIGTERM         | SIGKILL                                          |
  // | the lock is lost                | at once         | after a fifteenth of the TTL, or at its deadline |
  // | the command ends, others remain | after kLingerMs | a third of the TTL later                         |
  void Supervise(ProcessGroup* group) {
    const int64_t ttl_ms = arguments_.options.ttl_ms;
    int64_t term_ms = client::kNoDeadline;
    int64_t kill_ms = client::kNoDeadline;
    bool has_sent_sigterm = false;  // Many programs skip their clean-up at a second one.
    for (group->Update(); !group->has_ended(); group->Update()) {
      const int64_t now_ms = client_->time().NowMs();
      if (!lock_.held()) {
        term_ms = now_ms;
        kill_ms = std::min({kill_ms, now_ms + ttl_ms / 15, lock_.stop_deadline_ms()});
      } else if (group->wait_status()) {
        term_ms = std::min(term_ms, now_ms + kLingerMs);
        kill_ms = term_ms + ttl_ms / 3;
      }
      if (now_ms >= kill_ms) {
        group->Signal(SIGKILL);
      } else {
        if (now_ms >= term_ms && !std::exchange(has_sent_sigterm, true)) group->Signal(SIGTERM);
        group->Resume();
      }
      const int signal = signals_.Next(check_interval_ms_);
      if (signal != 0) group->Signal(signal);
      if (signal == SIGTERM) has_sent_sigterm = true;
    }
  }

  Context* const context_;
  const LockArguments& arguments_;
  const int64_t check_interval_ms_;  // How late the command may notice a loss or a deadline.
  const SignalQueue signals_;        // Before the client, which starts gRPC's threads.
  const std::unique_ptr<client::Client> client_;
  client::Lock lock_;
  int ending_signal_ = 0;  // The signal that has ended the wait or the command.
};

}  // namespace

int RunLock(Context* context) {
  return LockCommand(context).Run();
}

}  // namespace lamppost::cli
