#include "tests/failover_sim/port.h"

#include <algorithm>
#include <memory>
#include <utility>

#include "services/common/error.h"

namespace lamppost::kv::failover_sim {

ConnectionPtr ConnectToPort(NodeIndex from, Node* node, Cluster* cluster) {
  const ConnectionPtr connection = node->is_up() ? cluster->network.Open(from, node->index()) : nullptr;
  if (connection == nullptr) return nullptr;
  connection->ends[kAcceptor].on_closed =
      node->On(Thread::kPort, [node, id = connection->id] { node->port()->Close(id); });
  cluster->network.Send(connection, kOpener, [=] {
    node->On(Thread::kPort,
             [=, now_us = cluster->run.scheduler.now_us()] { node->port()->Accept(connection, now_us); })();
  });
  return connection;
}

void SendCall(const ConnectionPtr& connection, const CallPtr& call, OnCallReply on_reply, Cluster* cluster) {
  Node* const node = cluster->nodes[connection->ends[kAcceptor].node].get();
  cluster->network.Send(connection, kOpener, [=, id = connection->id] {
    call->arrived_ms = cluster->run.now_ms();
    node->On(Thread::kPort, [=] { node->port()->Receive(id, call, on_reply); })();
  });
}

void Acknowledge(std::string reply, Call* call, Cluster* cluster) {
  call->reply = std::move(reply);
  call->is_reply_late = !cluster->run.KeepsPromises();
  for (const oracle::WriteId id : call->recorded_writes) cluster->oracle.Acknowledge(id);
}

bool SendRequest(const CallPtr& call, Node* node, uint64_t timeout_ms, Action on_end, Cluster* cluster) {
  const auto open = std::make_shared<ConnectionPtr>(ConnectToPort(kNoNode, node, cluster));
  if (*open == nullptr) return false;
  const Action end = [open, on_end = std::move(on_end), cluster] {
    if (*open == nullptr) return;
    cluster->network.Close(std::exchange(*open, nullptr), kOpener);
    on_end();
  };
  const auto on_reply = [=](std::optional<std::string> reply) {
    if (*open == nullptr) return;
    cluster->run.Log("client gets for #", call->id, ": ",
                     reply ? ToString(call->result->version) : ErrorReason(call->result.status()));
    call->is_answered = true;
    if (reply) Acknowledge(*std::move(reply), call.get(), cluster);
    end();
  };
  cluster->run.Log("client sends ", ToText(*call), " to ", NodeId(node->index()));
  (*open)->ends[kOpener].on_closed = end;
  SendCall(*open, call, on_reply, cluster);
  cluster->run.scheduler.AfterMs(timeout_ms, end);
  return true;
}

void Port::Accept(const ConnectionPtr& connection, uint64_t opened_us) {
  sessions_[connection->id].connection = connection;
  if (opened_us < pause_ended_us_) return Close(connection->id);
  Update();
}

void Port::Receive(uint64_t id, const CallPtr& call, OnCallReply on_reply) {
  const auto it = sessions_.find(id);
  if (it == sessions_.end()) return;
  it->second.unread = call;
  it->second.on_reply = std::move(on_reply);
  Update();
}

void Port::Close(uint64_t id) {
  const auto session = sessions_.extract(id);
  if (session.empty()) return;
  cluster_->network.Close(session.mapped().connection, kAcceptor);
  if (session.mapped().tunnel != nullptr) cluster_->network.Close(session.mapped().tunnel, kOpener);
}

void Port::NoticePause() {
  pause_ended_us_ = cluster_->run.scheduler.now_us();
  while (!sessions_.empty()) Close(sessions_.begin()->first);
}

void Port::Update() {
  for (auto it = sessions_.begin(); it != sessions_.end();) {
    auto& [id, session] = *it++;
    if (!Advance(id, &session)) Close(id);
  }
  const Route& route = node_->published().route;
  if (route.kind != Route::Kind::kDrain || drained_route_version_ == route.version) return;
  if (std::ranges::any_of(sessions_, [](const auto& each) { return each.second.route_version.has_value(); }))
    return;
  drained_route_version_ = route.version;
  node_->Drained(route.version);
}

bool Port::Advance(uint64_t id, Session* session) {
  const Route& route = node_->published().route;
  const NodeIndex from = session->connection->ends[kOpener].node;
  if (from != kNoNode && route.peer_id != NodeId(from)) return false;
  if (!session->route_version) {
    if (route.kind == Route::Kind::kWait || route.kind == Route::Kind::kDrain) return true;
    if (!Begin(id, session)) return false;
  }
  if (session->route_version != route.version) return false;
  if (session->unread != nullptr && route.kind == Route::Kind::kRefuse) {
    cluster_->run.Count("event a node refuses a call");
    session->unread = nullptr;
    cluster_->network.Send(
        session->connection, kAcceptor,
        [on_reply = std::exchange(session->on_reply, nullptr)] { on_reply(std::nullopt); });
  }
  if (session->unread != nullptr && route.kind != Route::Kind::kDrain) RunCall(id, session);
  if (session->held &&
      (session->tunnel != nullptr ||
       node_->route().MaySend(route.version, session->held->commit_number, node_->MonotonicMs()))) {
    if (session->tunnel == nullptr) {
      node_->CheckDurable(*session->running);
      node_->NoteShown();
    }
    cluster_->network.Send(session->connection, kAcceptor,
                           [on_reply = std::exchange(session->on_reply, nullptr),
                            reply = session->held->reply] { on_reply(reply); });
    session->held.reset();
  }
  const bool owes_reply = session->on_reply && session->unread == nullptr;
  return route.kind != Route::Kind::kDrain || owes_reply;
}

bool Port::Begin(uint64_t id, Session* session) {
  const Route& route = node_->published().route;
  session->route_version = route.version;
  if (route.kind != Route::Kind::kTunnel) return true;
  if (session->connection->ends[kOpener].node != kNoNode) return false;
  session->tunnel = ConnectToPort(node_->index(), cluster_->nodes[NodeOf(route.peer_id)].get(), cluster_);
  if (session->tunnel == nullptr) return false;
  session->tunnel->ends[kOpener].on_closed = node_->On(Thread::kPort, [this, id] { Close(id); });
  return true;
}

void Port::RunCall(uint64_t id, Session* session) {
  const CallPtr call = session->running = std::exchange(session->unread, nullptr);
  if (session->tunnel != nullptr) {
    node_->NoteWait(call.get());
    SendCall(session->tunnel, call, ReplyTo(id), cluster_);
  } else if (call->request) {
    node_->ProposeRequest(call, *session->route_version, ReplyTo(id));
  } else if (!call->IsReadOnly()) {
    node_->ProposeCall(call, *session->route_version, ReplyTo(id));
  } else {
    session->held = {node_->Read(call), node_->route().CommitNumberFor(call->keys)};
  }
}

// The process that has sent the call is still running, because its connections close with it.
OnCallReply Port::ReplyTo(uint64_t id) {
  return [this, id](std::optional<std::string> reply) {
    node_->On(Thread::kPort, [this, id, reply] {
      const auto it = sessions_.find(id);
      if (it == sessions_.end()) return;
      it->second.held = {reply, node_->route().CommitNumberFor(it->second.running->keys)};
      Update();
    })();
  };
}

}  // namespace lamppost::kv::failover_sim
