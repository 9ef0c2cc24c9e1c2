// The thread that serves all programs: their pipes, their ends and their timers.
//
// A single thread with epoll. State of programs is only used on this thread and needs no locks. Other threads
// use Post.
#ifndef LAMPPOST_SERVICES_RPC_FUNCTIONS_PROGRAM_HOST_H_
#define LAMPPOST_SERVICES_RPC_FUNCTIONS_PROGRAM_HOST_H_

#include <array>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "absl/synchronization/mutex.h"
#include "services/rpc/functions/launcher.h"

namespace lamppost::rpc {

// The end of a program.
struct ProgramEnd {
  std::string not_started;  // Why it did not start, or empty.
  int wait_status = 0;
  ExceededLimit exceeded = ExceededLimit::kNone;
  ProgramLimits limits;
};

// Receives the events of one program, on the host's thread.
class ProgramListener {
 public:
  virtual ~ProgramListener() = default;
  virtual void TakeOutput(absl::string_view bytes) = 0;
  virtual void TakeErrorOutput(absl::string_view bytes) = 0;
  virtual void TakeProgress(absl::string_view bytes) = 0;
  // The program has closed its output. As far as the host knows, it has not ended yet.
  virtual void OutputClosed() {}
  // The program is gone. Its remaining output may still arrive.
  virtual void Ending() {}
  // The last call, exactly once and never within Launch. The whole process group is dead by then.
  virtual void Ended(const ProgramEnd& end) = 0;
  // Called instead of Ended if the launcher is gone and the program's end will never be known.
  virtual void Lost() {}
};

class ProgramHost {
 public:
  using Task = std::function<void()>;
  using TimerId = uint64_t;

  // Concurrent programs. Fewer if the process may open few descriptors; each program needs four.
  static constexpr size_t kProgramsMax = 1000;

  // `launcher_fd`: Launcher::fd, which must outlive the host. INTERNAL (PROGRAM_HOST_FAILED): the system has
  // no descriptors left.
  //
  // `on_launcher_gone` is called on the host's thread, at most once, if the launcher was killed. All children
  // of this process are dead by then, including programs and their descendants. Programs that were running
  // are lost (ProgramListener::Lost), and no more can be started, so the process should end.
  static absl::StatusOr<std::unique_ptr<ProgramHost>> Start(int launcher_fd, Task on_launcher_gone = nullptr);
  ~ProgramHost();  // As Stop.
  ProgramHost(const ProgramHost&) = delete;
  ProgramHost& operator=(const ProgramHost&) = delete;

  // Runs the task on the host's thread, in order. Returns false, without running it, if the host has stopped.
  // Thread-safe.
  bool Post(Task task);
  // Kills all programs, waits until their listeners have been notified, and ends the thread. Only Post may
  // run concurrently.
  void Stop();

  // The functions below are for the host's thread.

  // Starts a program. Its input stays open until CloseInput. Without a launcher, the program is lost at once.
  ProgramId Launch(ProgramSpec spec, std::shared_ptr<ProgramListener> listener);
  // Input that the program does not read is dropped. No effect if the program has ended or closed its input.
  void Write(ProgramId program, absl::string_view input);
  void CloseInput(ProgramId program);  // After the program has read everything.
  void Kill(ProgramId program);

  // When the host stops, pending timers run at once.
  TimerId RunAfter(uint64_t ms, Task task);
  void Cancel(TimerId timer);
  // True while Stop ends the programs. Do not start new ones.
  bool stopping() const { return stopping_; }
  // True from the loss of the launcher on. Runs must not be reported as finished then.
  bool launcher_gone() const { return launcher_gone_; }

 private:
  struct Program;

  // A packet to the launcher, with the descriptors of a program to start.
  struct Packet {
    ProgramId program = 0;
    std::string bytes;
    std::vector<int> fds;
  };

  ProgramHost(int launcher_fd, Task on_launcher_gone);

  absl::Status SetUp();
  void Loop();
  bool RunTasks();
  int RunTimers();
  bool IsOver();
  void ServeEvent(uint64_t token, uint32_t events);
  void ServeProgram(uint64_t token, uint32_t events);
  void Send(Packet packet);
  void SendPackets();
  void TakeReports();
  void LoseLauncher();
  void FailLater(ProgramId id, std::string why);
  void End(ProgramId id, const ProgramEnd& end);
  void WriteInput(ProgramId id, Program* program);
  bool Watch(int fd, uint64_t token, uint32_t events);

  const int launcher_fd_;
  const Task on_launcher_gone_;
  int epoll_fd_ = -1;
  int wake_fd_ = -1;
  std::thread thread_;

  absl::Mutex mu_;
  std::vector<Task> tasks_ ABSL_GUARDED_BY(mu_);
  bool closed_ ABSL_GUARDED_BY(mu_) = false;  // Accepts no more tasks.
  bool stop_requested_ ABSL_GUARDED_BY(mu_) = false;

  // Host thread only.
  std::map<ProgramId, std::unique_ptr<Program>> programs_;
  ProgramId last_program_ = 0;
  std::deque<Packet> packets_;  // At most two for each program.
  bool launcher_gone_ = false;
  bool stopping_ = false;
  uint64_t give_up_ms_ = 0;  // While stopping: the time to abandon programs that still run.
  std::map<std::pair<uint64_t, TimerId>, Task> timers_;  // By due time.
  std::map<TimerId, uint64_t> timer_times_;
  TimerId last_timer_ = 0;
};

// The server's ends of a program's four pipes: input, output, error output and progress.
//
// Not thread-safe.
class ProgramPipes {
 public:
  // The numbers of these descriptors in the program.
  enum Stream { kInput = 0, kOutput = 1, kErrorOutput = 2, kProgress = 3 };
  enum class After { kMore, kEmpty, kClosed };

  ProgramPipes() { ours_.fill(-1); }
  ~ProgramPipes();
  ProgramPipes(const ProgramPipes&) = delete;
  ProgramPipes& operator=(const ProgramPipes&) = delete;

  // Opens all pipes. `theirs` receives the program's ends, which the caller closes. If there are no
  // descriptors left, returns false (errno) and opens no pipe.
  bool Open(std::array<int, kProgramFds>* theirs);

  // -1 if closed.
  int fd(Stream stream) const { return ours_[stream]; }
  void Close(Stream stream);

  // Reads once and passes the data to `take`.
  After Read(Stream stream, const std::function<void(absl::string_view)>& take);

  // Adds data to write.
  void AddInput(absl::string_view input);
  // Closes the input once everything has been written.
  void EndInput() { input_ends_ = true; }
  // Writes as much as the pipe accepts, and closes it at the end. Returns kMore if there is data left.
  // SIGPIPE must be blocked.
  After WriteInput();

 private:
  std::array<int, kProgramFds> ours_;
  std::string input_;
  size_t written_ = 0;  // Of input_.
  bool input_ends_ = false;
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_FUNCTIONS_PROGRAM_HOST_H_
