// Runs a program in a process group of its own, which cannot outlive this process.
//
// Descendants such as timeout(1) start further groups, and su(1) starts another session. Signal and has_ended
// cover these, too, and they die with this process once Update has found them. A daemon, which has left the
// session and lost its parent, is left alone.
//
// The program has the standard streams of this process. For the user's shell, the two are one job: the group
// gets the terminal when it needs it, and if the terminal stops the program, this process stops, too. As
// in a shell, the processes that outlast the program continue in the background.
//
// Use one object on one thread. It reaps every child of this process, and adopts the program's orphans.
#ifndef LAMPPOST_CLIENTS_CLI_LOCK_PROCESS_GROUP_H_
#define LAMPPOST_CLIENTS_CLI_LOCK_PROCESS_GROUP_H_

#include <signal.h>
#include <sys/types.h>

#include <array>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "absl/time/time.h"

namespace lamppost::cli {

class ProcessGroup {
 public:
  ProcessGroup() = default;
  // Kills the rest of the group, and takes the terminal back. If Ctrl-C has reached only the program,
  // forwards it to the group of this process, such as a script.
  ~ProcessGroup();
  ProcessGroup(const ProcessGroup&) = delete;
  ProcessGroup& operator=(const ProcessGroup&) = delete;

  // Finds the program in PATH, and starts it with these blocked signals. Returns 0 or an error number. Call
  // it once, and the other methods only after it has succeeded.
  // REQUIRES: this thread blocks SIGTSTP and SIGTTOU. To outlive Ctrl-Z and Ctrl-C, all threads must block
  // SIGTSTP, and SIGINT unless it is ignored.
  int Start(std::vector<std::string> words, std::vector<std::string> environment, const sigset_t& blocked);

  // Signals only the program. Does nothing once Update has seen the program exit.
  void SignalProgram(int signal);
  // Signals all processes. Other sessions get only SIGTERM and SIGKILL. Their parents forward the rest, and
  // do their job control. Once the program has exited, SIGTSTP is dropped, because nothing would continue the
  // other processes.
  void Signal(int signal);
  // Collects the processes that have ended, and finds new groups. Call it after each SIGCHLD, and several
  // times a second. If the terminal has stopped the program, this stops the whole group and this process, and
  // returns when the shell continues the job. The group then stays stopped until Resume. If the program has
  // a process in another session, this process does not stop.
  void Update();
  // Continues a group that Update has left stopped.
  void Resume();

  // The program's status from waitpid. Unset while it runs.
  std::optional<int> wait_status() const { return wait_status_; }
  // Whether the program and all other processes of its group have ended.
  bool has_ended() const { return has_ended_; }
  // Whether Ctrl-C or Ctrl-\ has reached the program's group, even if the program has handled the signal.
  bool has_seen_interrupt_key() const { return has_seen_interrupt_key_; }
  // Returns the processes that keep has_ended false. Empty if /proc does not show them.
  std::vector<pid_t> FindProcesses() const;

 private:
  bool IsInForeground(pid_t group) const;
  void StartKeyListener();
  void OnStop(int signal);
  void OnExit(int status);
  // Makes the group of this process the foreground group again, if the program has left the terminal behind.
  void TakeTerminalBack();
  // Returns the further groups of the program, each with its session.
  std::map<pid_t, pid_t> FindOtherGroups() const;
  // Makes these groups, and no other further ones, die with this process.
  void TieOnly(const std::map<pid_t, pid_t>& groups);

  pid_t id_ = 0;            // Of the group and of the program.
  pid_t key_listener_ = 0;  // See StartKeyListener. Positive until that process has been reaped.
  int terminal_fd_ = -1;
  std::array<int, 2> lifeline_fds_ = {-1, -1};           // A pipe; see TieToPipe.
  std::map<pid_t, std::array<int, 2>> other_lifelines_;  // By group.
  std::set<pid_t> ending_groups_;  // Have got SIGTERM or SIGKILL, and so never count as daemons.
  absl::Duration next_search_;     // For new groups, on the monotonic clock.
  std::optional<int> wait_status_;
  bool is_group_empty_ = false;  // Another group may then get its id.
  bool has_ended_ = false;
  bool needs_terminal_ = false;
  bool is_stopped_ = false;
  bool has_sent_sigint_ = false;
  bool has_seen_interrupt_key_ = false;
  bool has_taken_terminal_back_ = false;
};

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_LOCK_PROCESS_GROUP_H_
