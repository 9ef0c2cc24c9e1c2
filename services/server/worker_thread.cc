#include "services/server/worker_thread.h"

#include <boost/asio/post.hpp>
#include <boost/asio/thread_pool.hpp>
#include <utility>

namespace lamppost {

struct WorkerThread::State {
  boost::asio::thread_pool pool{1};
};

WorkerThread::WorkerThread() : state_(std::make_unique<State>()) {}

WorkerThread::~WorkerThread() {
  state_->pool.join();
}

void WorkerThread::Post(std::function<void()> work) {
  boost::asio::post(state_->pool, std::move(work));
}

}  // namespace lamppost
