#include "services/server/net/worker_thread.h"

#include <boost/asio/post.hpp>
#include <boost/asio/thread_pool.hpp>
#include <utility>

namespace lamppost {

struct WorkerThread::State {
  explicit State(size_t threads) : pool(threads) {}

  boost::asio::thread_pool pool;
};

WorkerThread::WorkerThread(size_t threads) : state_(std::make_unique<State>(threads)) {}

WorkerThread::~WorkerThread() {
  state_->pool.join();
}

void WorkerThread::Post(std::function<void()> work) {
  boost::asio::post(state_->pool, std::move(work));
}

}  // namespace lamppost
