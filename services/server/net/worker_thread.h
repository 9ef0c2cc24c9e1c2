// Runs functions in the order of their arrival, on threads of its own. Thread-safe.
#ifndef LAMPPOST_SERVICES_SERVER_NET_WORKER_THREAD_H_
#define LAMPPOST_SERVICES_SERVER_NET_WORKER_THREAD_H_

#include <cstddef>
#include <functional>
#include <memory>

namespace lamppost {

class WorkerThread {
 public:
  explicit WorkerThread(size_t threads = 1);
  ~WorkerThread();  // Runs all functions first.
  WorkerThread(const WorkerThread&) = delete;
  WorkerThread& operator=(const WorkerThread&) = delete;

  void Post(std::function<void()> work);

 private:
  struct State;
  const std::unique_ptr<State> state_;
};

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_NET_WORKER_THREAD_H_
