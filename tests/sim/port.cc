#include "tests/sim/port.h"

#include <algorithm>
#include <utility>

#include "tests/sim/node.h"

namespace lamppost::sim {

using RouteKind = kv::Route::Kind;

void Port::Accept(Request request, Send send, bool is_forwarded) {
  const uint64_t id = request.call = next_id_++;
  calls_[id] = {std::move(request), std::move(send), is_forwarded};
  if (node_->stopping_) return Fail(id, kv::NoPrimary("is shutting down"));
  node_->WhenRunning(Thread::kPort, [this, id] { Advance(id); });
}

// A gRPC answer shows counters, so it also waits for their reservation.
void Port::Hold(const Request& request, Reply reply, const kv::KeySet& keys) {
  const auto it = calls_.find(request.call);
  if (it == calls_.end()) return;
  it->second.request.proposal.id = request.proposal.id;
  it->second.reply = std::move(reply);
  it->second.commit_number = node_->published_->CommitNumberFor(keys);
  it->second.fsync = request.is_redis || !request.IsWrite() ? 0 : node_->node_->pipeline().awaited();
  node_->WhenRunning(Thread::kPort, [this, id = request.call] { Advance(id); });
}

uint64_t Port::RouteVersionOf(const Request& request) const {
  const auto it = calls_.find(request.call);
  return it == calls_.end() ? 0 : *it->second.route_version;
}

void Port::Update() {
  node_->WhenRunning(Thread::kPort, [this] {
    for (auto it = calls_.begin(); it != calls_.end();) {
      const uint64_t id = it->first;
      Advance(id);
      it = calls_.upper_bound(id);
    }
    const kv::Route& route = node_->route();
    const auto has_begun = [](const auto& each) { return each.second.route_version.has_value(); };
    if (route.kind != RouteKind::kDrain || std::ranges::any_of(calls_, has_begun) ||
        std::exchange(drained_version_, route.version) == route.version)
      return;
    node_->ToFailover(
        [node = node_, version = route.version] { node->node_->failover_inputs()->Drained(version); });
  });
}

// The end of a tunnel tells the replica by itself.
void Port::CloseAll() {
  std::erase_if(calls_, [](const auto& each) { return each.second.is_forwarded; });
  while (!calls_.empty()) Fail(calls_.begin()->first, kv::PrimaryLost("the process has ended"));
}

void Port::Advance(uint64_t id) {
  const auto it = calls_.find(id);
  if (it == calls_.end()) return;
  Call& call = it->second;
  const kv::Route& route = node_->route();
  if (call.route_version.value_or(route.version) != route.version ||
      (call.is_forwarded && route.peer_id.empty()))
    return Fail(id, kv::PrimaryLost("the route has changed"));
  if (node_->is_in_command_ && !call.request.is_redis) return;
  if (!call.route_version) return Begin(&call);
  if (!call.reply || call.fsync > node_->node_->pipeline().fsynced() ||
      !node_->published_->MaySend(route.version, call.commit_number, node_->NodeMs()))
    return;
  node_->Stamp(call.request, &*call.reply);
  End(id, *std::move(call.reply));
}

void Port::Begin(Call* call) {
  const kv::Route& route = node_->route();
  const uint64_t id = call->request.call;
  if (node_->env_.scheduler->now_us() >= call->request.deadline_us)
    return Fail(id, kv::NoPrimary("is too late"));
  if (call->request.is_redis && (route.kind == RouteKind::kWait || route.kind == RouteKind::kDrain)) return;
  call->route_version = route.version;
  if (route.kind == RouteKind::kExecute) return node_->Serve(call->request);
  if (route.kind == RouteKind::kTunnel && !call->is_forwarded) return Forward(call);
  Fail(id, kv::NoPrimary("may not serve"));
}

void Port::Forward(Call* call) {
  Network* const network = node_->env_.network;
  Node* const primary = node_->peer();
  const uint64_t id = call->request.call;
  // Runs the action on the thread of this port, if that still exists.
  const auto return_here = [node = node_, process = node_->process_](Node::Action action) {
    if (node->process_ == process) node->WhenRunning(Thread::kPort, std::move(action));
  };
  const kv::LinkId link = call->tunnel = network->Open(node_->index(), primary->index(), [=, this] {
    return_here([this, id] { Fail(id, kv::PrimaryLost("the tunnel has broken")); });
  });
  if (link == 0) return Fail(id, kv::NoPrimary("has no link to the primary"));
  const Send send_back = [=, this](const Reply& reply) {
    network->Post(link, Network::Way::kBack, [=, this] { return_here([=, this] { End(id, reply); }); });
  };
  network->Post(link, Network::Way::kForth, [=, request = call->request] {
    if (primary->IsUp()) primary->port_->Accept(request, send_back, /*is_forwarded=*/true);
  });
}

void Port::End(uint64_t id, Reply reply) {
  const auto call = calls_.extract(id);
  if (call.empty()) return;
  node_->env_.network->Close(call.mapped().tunnel);
  reply.client = call.mapped().request.client;
  reply.attempt = call.mapped().request.attempt;
  call.mapped().send(std::move(reply));
}

void Port::Fail(uint64_t id, absl::Status why) {
  Reply reply;
  reply.status = std::move(why);
  reply.node = node_->index();
  End(id, std::move(reply));
}

}  // namespace lamppost::sim
