// Runs functions one after the other on a thread of its own. Thread-safe.
#ifndef LAMPPOST_SERVICES_SERVER_WORKER_THREAD_H_
#define LAMPPOST_SERVICES_SERVER_WORKER_THREAD_H_

#include <functional>
#include <memory>

namespace lamppost {

class WorkerThread {
 public:
  WorkerThread();
  ~WorkerThread();  // Runs all functions first.
  WorkerThread(const WorkerThread&) = delete;
  WorkerThread& operator=(const WorkerThread&) = delete;

  void Post(std::function<void()> work);

 private:
  struct State;
  const std::unique_ptr<State> state_;
};

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_WORKER_THREAD_H_
