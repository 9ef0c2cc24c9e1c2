#include "tests/failover_sim/network.h"

#include <algorithm>

namespace lamppost::kv::failover_sim {
namespace {

// Also drops the callback, which may own the connection.
void TellClosed(Connection::End* end) {
  const Action on_closed = std::exchange(end->on_closed, nullptr);
  if (std::exchange(end->is_open, false) && on_closed) on_closed();
}

}  // namespace

Network::~Network() {
  for (const ConnectionPtr& connection : connections_) {
    connection->ends = {};
    connection->waiting.clear();
  }
}

Network::Path Network::PathOf(const Connection& connection) {
  return {connection.ends[kOpener].node, connection.ends[kAcceptor].node};
}

ConnectionPtr Network::Open(NodeIndex opener, NodeIndex acceptor) {
  if (cuts_.contains({opener, acceptor})) return nullptr;
  const ConnectionPtr connection = connections_.emplace_back(std::make_shared<Connection>());
  connection->id = next_id_++;
  connection->ends[kOpener].node = opener;
  connection->ends[kAcceptor].node = acceptor;
  return connection;
}

void Network::Send(const ConnectionPtr& connection, Side from, Action arrive) {
  if (!connection->ends[from].is_open) return;
  const Side to = from == kOpener ? kAcceptor : kOpener;
  const bool is_local = connection->ends[kOpener].node == kNoNode;
  const uint64_t delay_max_us = is_local ? 200 : run_->setup.delay_max_us;
  uint64_t delay_us = run_->random.Between(delay_max_us / 4, delay_max_us);
  if (!is_local && std::ranges::count(connection->ends, slow_link_.first, &Connection::End::node) > 0)
    delay_us += 1000 * slow_link_.second;
  uint64_t& arrival_us = connection->ends[to].last_arrival_us;
  arrival_us = std::max(arrival_us, run_->scheduler.now_us() + delay_us);
  run_->scheduler.At(arrival_us, [this, connection, to, arrive = std::move(arrive)]() mutable {
    Arrive(connection, to, std::move(arrive));
  });
}

void Network::Occupy(const ConnectionPtr& connection, uint64_t duration_us) {
  if (is_wide_) return;
  uint64_t& arrival_us = connection->ends[kAcceptor].last_arrival_us;
  arrival_us = std::max(arrival_us, run_->scheduler.now_us()) + duration_us;
}

void Network::Arrive(const ConnectionPtr& connection, Side at, Action arrive) {
  if (!connection->ends[at].is_open) return;
  if (!cuts_.contains(PathOf(*connection))) return arrive();
  connection->waiting.emplace_back(at, std::move(arrive));
}

void Network::Close(const ConnectionPtr& connection, Side from) {
  Send(connection, from, [end = &connection->ends[1 - from]] { TellClosed(end); });
  connection->ends[from].is_open = false;
  connection->ends[from].on_closed = nullptr;
}

void Network::Break(const ConnectionPtr& connection) {
  connection->waiting.clear();
  for (Connection::End& end : connection->ends) TellClosed(&end);
}

std::vector<ConnectionPtr> Network::OpenConnections() {
  std::erase_if(connections_, [](const ConnectionPtr& each) {
    if (each->ends[kOpener].is_open || each->ends[kAcceptor].is_open) return false;
    each->ends = {};
    each->ends[kOpener].is_open = each->ends[kAcceptor].is_open = false;
    each->waiting.clear();
    return true;
  });
  return connections_;
}

void Network::CloseAll(NodeIndex node) {
  for (const ConnectionPtr& connection : OpenConnections()) {
    for (const Side side : {kOpener, kAcceptor}) {
      if (connection->ends[side].node == node) Close(connection, side);
    }
  }
}

void Network::BreakAll(NodeIndex node) {
  for (const ConnectionPtr& connection : OpenConnections()) {
    const auto [opener, acceptor] = PathOf(*connection);
    if (opener == node || (acceptor == node && opener != kNoNode)) Break(connection);
  }
}

// Some cuts reset the connections at once.
void Network::Cut(NodeIndex opener, NodeIndex acceptor) {
  const Path path = {opener, acceptor};
  cuts_.insert(path);
  run_->scheduler.AfterMs(run_->random.Percent(30) ? 0 : kKeepaliveMs, [this, path] {
    for (const ConnectionPtr& connection : OpenConnections()) {
      if (PathOf(*connection) == path && cuts_.contains(path)) Break(connection);
    }
  });
}

void Network::Heal(NodeIndex opener, NodeIndex acceptor) {
  cuts_.erase(cuts_.find({opener, acceptor}));
  for (const ConnectionPtr& connection : OpenConnections()) {
    for (auto& [at, arrive] : std::exchange(connection->waiting, {}))
      Arrive(connection, at, std::move(arrive));
  }
}

}  // namespace lamppost::kv::failover_sim
