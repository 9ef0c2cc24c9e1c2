// The state of a server's process. Only server.cc and server_driver.cc include this file.
#ifndef LAMPPOST_TESTS_RPC_SIM_SERVER_INCARNATION_H_
#define LAMPPOST_TESTS_RPC_SIM_SERVER_INCARNATION_H_

#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <utility>
#include <vector>

#include "services/clock/clock.h"
#include "tests/rpc_sim/order_oracle.h"
#include "tests/rpc_sim/server.h"

namespace lamppost::rpc::sim {

struct Server::Caller {
  Request request;
  bool answered = false;  // A taken output contains the reply.
  bool left = false;
  uint64_t left_at_take = 0;
};

// Delivers the events of runs as separate inputs, after a short delay.
class Server::Sink : public RunSink {
 public:
  explicit Sink(Server* server) : server_(*server) {}

  void Progressed(RunId run, Progress progress) override;
  void Finished(RunId run, RunResult result, ProgramReport program) override;

 private:
  Server& server_;
};

struct Server::Incarnation {
  Incarnation(Server* server, uint64_t incarnation, const EngineOptions& options, const Store::Opened& opened,
              std::shared_ptr<const Registry> registry)
      : number(incarnation),
        sink(server),
        clock(opened.clock_start),
        engine(options, &clock, opened.owner, std::move(registry)),
        order(server->env_.setup, server->env_.journal, &engine, opened.owner) {}

  const uint64_t number;
  Sink sink;
  LamportClock clock;
  Engine engine;
  OrderOracle order;
  std::shared_ptr<bool> alive;  // Shared with the runs, which may outlive the incarnation.
  std::vector<std::shared_ptr<const Registry>> registries;  // Also previous ones: their runs may continue.
  std::map<CallerId, Caller> callers;  // Callers without a reply yet, including those that have left.
  CallerId next_caller = 1;
  std::optional<uint64_t> tick_at_ms;  // When the next tick is planned.
  uint64_t busy_ticks = 0;             // Consecutive ticks after which another one was due immediately.
  uint64_t takes = 0;
  bool take_planned = false;
  std::vector<EngineOutput> outputs;         // Of each input since the latest take.
  std::deque<std::function<void()>> outbox;  // Output that was taken but not executed yet.
};

}  // namespace lamppost::rpc::sim

#endif  // LAMPPOST_TESTS_RPC_SIM_SERVER_INCARNATION_H_
