// Waits for SIGTERM or SIGINT. The first signal asks for an orderly shutdown, the second one ends the
// process.
//
//   SignalWaiter signals;  // First statement in main().
//   ...                    // Start the server.
//   if (signals.Wait() == SignalWaiter::Woken::kBySignal) server.Drain(10'000);
#ifndef LAMPPOST_SERVICES_COMMON_SIGNAL_WAITER_H_
#define LAMPPOST_SERVICES_COMMON_SIGNAL_WAITER_H_

namespace lamppost {

class SignalWaiter {
 public:
  enum class Woken { kBySignal, kByProgram };
  // The effect of a second signal: it ends the process at once, or it is queued like the first one, for
  // programs that finish quickly.
  enum class Second { kEndsAtOnce, kWaits };

  // Blocks both signals in this thread and in all threads that it starts later, so create it before gRPC or
  // any other thread starts. Child processes inherit the block and must unblock the signals. Aborts if the
  // process has no file descriptors left.
  explicit SignalWaiter(Second second = Second::kEndsAtOnce);
  ~SignalWaiter();
  SignalWaiter(const SignalWaiter&) = delete;
  SignalWaiter& operator=(const SignalWaiter&) = delete;

  // Returns at the first signal or after Wake. From then on, a signal has its default effect again and ends
  // the process, unless kWaits is set. Call it on the thread that created this object.
  Woken Wait();

  // As Wait, but after a Wake (kByProgram) signals stay queued and the function may be called again. A
  // timeout counts as a Wake; -1: none.
  Woken WaitOrWake(int timeout_ms = -1);

  // Ends a present or future Wait or WaitOrWake without a signal. For a program that cannot continue.
  // Thread-safe.
  void Wake();

 private:
  void UnblockSignals() const;

  const Second second_;
  int signal_fd_;
  int wake_fd_;
};

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_COMMON_SIGNAL_WAITER_H_
