#include "tests/failover_sim/clients.h"

#include <algorithm>
#include <utility>

#include "tests/failover_sim/port.h"

namespace lamppost::kv::failover_sim {

Clients::Clients(Cluster* cluster)
    : cluster_(cluster),
      run_(&cluster->run),
      large_percent_(run_->random.Percent(40) ? 70 : 0),
      retriers_(
          cluster, [this] { return PauseUs(); }, [this] { return next_id_++; }) {
  for (size_t i = 0; i < run_->setup.clients; ++i) {
    clients_.push_back({.home = run_->random.Percent(70) ? i % run_->setup.nodes : kNoNode,
                        .read_percent = run_->random.Pick<uint64_t>({10, 30, 30, 100})});
    Plan(&clients_.back(), PauseUs());
  }
  WriteOverGrpc();
}

void Clients::BeBusy(uint64_t duration_ms) {
  busy_until_ms_ = std::max(busy_until_ms_, run_->now_ms() + duration_ms);
  for (Client& client : clients_) {
    if (client.call == nullptr && !client.is_probe) Plan(&client, PauseUs());
  }
  retriers_.Hurry();
}

void Clients::Stop() {
  is_stopped_ = true;
  retriers_.Stop();
}

void Clients::Probe(NodeIndex node, uint64_t limit_ms, uint64_t slow_ms) {
  std::vector<const Client*> probes;
  for (NodeIndex home = 0; home < run_->setup.nodes; ++home) {
    if (node != kNoNode && home != node) continue;
    probes.push_back(&clients_.emplace_back(Client{.home = home, .is_probe = true}));
    Plan(&clients_.back(), 1000 * run_->random.Between(0, limit_ms / 2));
  }
  // The small window holds one transaction, so each one ahead of the probe needs a slow flush of its own.
  limit_ms += run_->setup.window_bytes == kSmallWindowBytes ? 2 * slow_ms : slow_ms;
  run_->scheduler.AfterMs(limit_ms, [=, this] {
    run_->Count("check serves");
    if (std::ranges::any_of(probes, &Client::is_served)) return;
    const std::string who = node == kNoNode ? "the cluster" : NodeId(node);
    run_->Fail("serves", absl::StrCat(who, " has not served for ", limit_ms, " ms"));
  });
}

uint64_t Clients::PauseUs() {
  const uint64_t max_us = run_->now_ms() < busy_until_ms_ ? 30'000 : 1'200'000;
  if (run_->setup.crowded_key == nullptr) return run_->random.Below(max_us);
  return max_us - run_->scheduler.now_us() % max_us;
}

void Clients::Plan(Client* client, uint64_t delay_us) {
  run_->scheduler.After(delay_us, [this, client, turn = ++client->turn] {
    if (client->turn == turn && !is_stopped_) Send(client);
  });
}

void Clients::Send(Client* client) {
  if (client->connection == nullptr) {
    const NodeIndex node = client->home == kNoNode ? run_->random.Below(run_->setup.nodes) : client->home;
    client->connection = ConnectToPort(kNoNode, cluster_->nodes[node].get(), cluster_);
    if (client->connection == nullptr) return Disconnect(client);
    client->connection->ends[kOpener].on_closed = [this, client] { Disconnect(client); };
  }
  const CallPtr call = client->call = DrawCall(*client);
  run_->Log("client sends ", ToText(*call), " to ", NodeId(client->connection->ends[kAcceptor].node));
  const auto on_reply = [this, client, call](std::optional<std::string> reply) {
    run_->Log("client gets for #", call->id, ": ", reply.value_or("an error"));
    if (reply) Acknowledge(*std::move(reply), call.get(), cluster_);
    client->call = nullptr;
    client->is_served |= call->reply.has_value() || call->has_met_limit;
    if (client->is_probe) return Disconnect(client);
    Plan(client, PauseUs());
  };
  SendCall(client->connection, call, on_reply, cluster_);
  if (client->is_probe || run_->random.Percent(70)) return;
  run_->scheduler.AfterMs(run_->random.Between(300, 4000), [this, client, call] {
    if (client->call == call) Disconnect(client);
  });
}

CallPtr Clients::DrawCall(const Client& client) {
  const CallPtr call = std::make_shared<Call>();
  call->id = next_id_++;
  const bool reads = run_->random.Percent(client.read_percent);
  if (!reads && run_->setup.crowded_key != nullptr && run_->random.Percent(70)) {
    call->commands.push_back({.kind = run_->random.Percent(55) ? Command::Kind::kAdd : Command::Kind::kRemove,
                              .key = run_->setup.crowded_key,
                              .field = absl::StrCat(run_->random.Below(8)),
                              .value = absl::StrCat(call->id)});
    return call;
  }
  // A session with a sliding expiry, which only the side of a cut that serves extends.
  if (!reads && run_->setup.has_short_disks && run_->random.Percent(30)) {
    call->commands = {{.kind = Command::Kind::kAdd, .key = "m1", .field = absl::StrCat(call->id % 8)},
                      {.kind = Command::Kind::kExpire, .key = "m1", .ttl_ms = 4500}};
    return call;
  }
  for (uint64_t i = run_->random.Percent(reads ? 70 : 25) ? run_->random.Between(2, 4) : 1; i > 0; --i) {
    const auto draw = run_->random.Percent(large_percent_) ? DrawLargeCommand : DrawCommand;
    call->commands.push_back(reads ? Command{.key = run_->random.Pick(kRedisKeys)}
                                   : draw(absl::StrCat(call->id), &run_->random));
  }
  if (const std::string key = call->commands.back().key;
      !reads && key.front() != '@' && run_->random.Percent(10)) {
    call->commands.push_back({.kind = Command::Kind::kExpire,
                              .key = key,
                              .ttl_ms = run_->random.Pick<uint64_t>({1500, 4000, 3'600'000})});
  }
  if (!reads && run_->random.Percent(50))
    call->commands.push_back(DrawTransfer(absl::StrCat(call->id), &run_->random));
  return call;
}

void Clients::Disconnect(Client* client) {
  if (client->connection != nullptr)
    cluster_->network.Close(std::exchange(client->connection, nullptr), kOpener);
  client->call = nullptr;
  if (!client->is_probe) return Plan(client, PauseUs());
  if (!client->is_served) Plan(client, 50'000);
}

// In runs without promises, the client also writes the strings of the Redis clients, and restores the
// losers of their conflicts.
void Clients::WriteOverGrpc() {
  if (is_stopped_) return;
  run_->scheduler.After(2 * PauseUs(), [this] { WriteOverGrpc(); });
  Node& node = *cluster_->nodes[run_->random.Below(run_->setup.nodes)];
  if (!node.is_up()) return;
  if (!run_->KeepsPromises() && run_->random.Percent(40)) return RestoreLosers(&node);
  const bool is_shared = !run_->setup.KeepsPromises() && run_->random.Percent(50);
  const std::string value = absl::StrCat("g", next_id_++);
  Put(&node, is_shared ? run_->random.Pick({"s0", "s1"}) : value, value, Patience::kWaits);
}

void Clients::RestoreLosers(Node* node) {
  const std::string key = run_->random.Pick(kRedisKeys);
  Proposal proposal;
  proposal.resolution_request = {.key = key, .loser = std::nullopt, .keep = Resolution::kLoserKept};
  SendOnce(std::move(proposal), node, [this, key](const WriteResult& result) {
    run_->Log("client restores the losers of ", key, " as ", ToString(result.version));
    run_->Count("event a client restores losers");
  });
}

// The writes have twice the size at which a small backlog gives up on a follower.
void Clients::Burst(Node* node, Patience patience) {
  for (uint64_t i = 0; i < 16; ++i) {
    run_->scheduler.AfterMs(i * kBurstMs / 16, [=, this] {
      if (node->is_up())
        Put(node, absl::StrCat("g", next_id_++), std::string(kSmallWindowBytes, 'x'), patience);
    });
  }
}

void Clients::Put(Node* node, const std::string& key, const std::string& value, Patience patience) {
  Proposal proposal;
  proposal.operations.emplace_back(key, action::Put{{Value::Kind::kText, value}});
  const auto on_success = [this, key](const WriteResult&) {
    if (key.front() == 'g') grpc_keys_.push_back(key);
  };
  if (patience == Patience::kWaits) return SendOnce(std::move(proposal), node, on_success);
  const auto on_reply = [on_success](const absl::StatusOr<WriteResult>& result) {
    if (result.ok()) on_success(*result);
  };
  node->Propose(std::move(proposal), on_reply, patience);
}

void Clients::SendOnce(Proposal proposal, Node* node, std::function<void(const WriteResult&)> on_success) {
  const CallPtr call = std::make_shared<Call>();
  call->id = next_id_++;
  call->request = std::move(proposal);
  const auto on_end = [call, on_success = std::move(on_success)] {
    if (call->reply) on_success(*call->result);
  };
  SendRequest(call, node, /*timeout_ms=*/2000, on_end, cluster_);
}

}  // namespace lamppost::kv::failover_sim
