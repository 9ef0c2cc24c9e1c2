#include "services/kv/redis/server.h"

#include <unistd.h>

#include <boost/asio/post.hpp>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "services/kv/redis/net/port.h"
#include "services/kv/redis/session/dispatch.h"
#include "services/server/net/listener.h"

namespace lamppost::kv::redis {
namespace {

constexpr size_t kQueuedConnectionsMax = 32;

}  // namespace

std::string CommandNames() {
  return absl::StrCat(absl::StrJoin(NewCommandTable().Names(), "\n"), "\n");
}

Server::Server(Options options, const security::ServerTls* tls, ConnectionGuard* guard)
    : port_(std::make_unique<Port>(std::move(options), tls, guard)) {}

Server::~Server() = default;

absl::Status Server::Start(const Address& address, const std::string& socket_path) {
  std::vector<Address> addresses = {address};
  if (const std::optional<SentinelOptions>& sentinel = port_->hub()->options.sentinel)
    addresses.push_back({.host = address.host, .port = sentinel->port});
  absl::StatusOr<std::unique_ptr<Listener>> listener = Listener::Open(addresses, port_->guard());
  if (!listener.ok()) return listener.status();
  if (!socket_path.empty()) {
    if (absl::Status status = (*listener)->ListenAtPath(socket_path); !status.ok()) return status;
  }
  listener_ = *std::move(listener);
  port_->hub()->statistics.tcp_port = listener_->ports()[0];
  thread_ = std::thread([this] { port_->Run(); });
  is_open_ = true;
  Listener::Acceptors acceptors;
  acceptors.all = [this](int fd) {
    // No limit counts the queued connections, so the rest of a burst has to wait in the kernel.
    const auto has_room = [this]()
                              ABSL_SHARED_LOCKS_REQUIRED(mutex_) { return queued_ < kQueuedConnectionsMax; };
    mutex_.LockWhen(absl::Condition(&has_room));
    mutex_.Unlock();
    Accept(fd, std::nullopt);
  };
  listener_->Start(std::move(acceptors));
  return absl::OkStatus();
}

void Server::AcceptTunnel(int fd, Transport transport) {
  Accept(fd, transport);
}

void Server::Accept(int fd, std::optional<Transport> tunnel) {
  boost::asio::ip::tcp::socket socket(port_->context());
  boost::system::error_code error;
  if (is_open_) socket.assign(boost::asio::ip::tcp::v6(), fd, error);
  if (!socket.is_open()) {
    close(fd);
    return;
  }
  SetKeepalive(fd);
  const std::string peer = PeerOf(fd);
  const auto kind = tunnel ? ClientStream::Kind::kTunnel : ClientStream::Kind::kDirect;
  Inbound inbound = {std::make_unique<ClientStream>(std::move(socket), kind, port_->hub()->options.gate),
                     peer, peer};
  const std::optional<SentinelOptions>& sentinel = port_->hub()->options.sentinel;
  inbound.is_for_sentinel = sentinel && PortOf(fd) == sentinel->port;
  CountQueued(1);
  boost::asio::post(port_->context(), [this, fd, tunnel, inbound = std::move(inbound)]() mutable {
    CountQueued(-1);
    if (!port_->Admits(fd)) return;
    if (tunnel) return StartMemberArrival(port_.get(), std::move(inbound), *tunnel);
    // A client can have the same address at another port.
    inbound.name = port_->guard()->Add(fd, inbound.is_for_sentinel ? "sentinel:" : "redis:");
    StartClientArrival(port_.get(), std::move(inbound));
  });
}

void Server::CountQueued(int change) {
  absl::MutexLock lock(&mutex_);
  queued_ += change;
}

int Server::port() const {
  return port_->hub()->statistics.tcp_port;
}

void Server::Drain(int64_t timeout_ms) {
  if (!is_open_.exchange(false)) return;
  listener_->Stop();
  port_->hub()->executor.Stop();
  port_->Post(0, [this, timeout_ms] { port_->Stop(static_cast<uint64_t>(timeout_ms)); });
  thread_.join();
  port_->guard()->DropClosers();
}

void Server::OnKeyChanges(absl::Span<const KeyChange> changes) {
  port_->hub()->OnKeyChanges(changes);
}

void Server::OnGroup(const PeerCounts& peers, absl::Span<const KeyChange> changes) {
  port_->hub()->OnGroup(peers, changes);
}

void Server::SetPairAddresses(PairAddresses addresses) {
  port_->Post(
      0, [this, addresses = std::move(addresses)] { port_->sentinel_watch()->set_addresses(addresses); });
}

bool Server::AreTunnelsFailing() const {
  return port_->next_hop()->IsFailing();
}

void Server::OnPublish() {
  port_->OnCommit();
}

MetricFamilies Server::Collect() const {
  const Statistics& statistics = port_->hub()->statistics;
  MetricFamilies families;
  AddGauge(&families, "lamppost_kv_redis_connections", "Open connections of Redis clients.",
           static_cast<double>(port_->channel_count()));
  AddGauge(&families, "lamppost_kv_redis_buffer_bytes",
           "Memory used for requests and replies of Redis clients.",
           static_cast<double>(statistics.buffer_bytes));
  AddCounter(&families, "lamppost_kv_redis_errors_total", "Error replies to Redis clients.",
             static_cast<double>(statistics.errors));
  AddCounter(&families, "lamppost_kv_redis_closed_connections_total",
             "Redis connections that the node closed because they violated the protocol or a limit.",
             static_cast<double>(statistics.closed));
  AddCounter(&families, "lamppost_kv_redis_refused_connections_total",
             "New Redis connections that were refused at the limit on clients.",
             static_cast<double>(statistics.rejected));
  const Driver& driver = *port_->hub()->options.driver;
  const DriverMeter& meter = driver.meter();
  AddGauge(&families, "lamppost_kv_redis_data_bytes", "Size of the live data.",
           static_cast<double>(meter.live_bytes));
  AddGauge(&families, "lamppost_kv_redis_maxmemory_bytes", "Limit on the live data; 0 if there is no limit.",
           static_cast<double>(driver.eviction().live_bytes_max));
  AddCounter(&families, "lamppost_kv_redis_evicted_keys_total", "Keys that this node has evicted.",
             static_cast<double>(meter.evicted_keys));
  MetricFamilyBuilder failures(prometheus::MetricType::Counter, "lamppost_kv_redis_limit_failures_total",
                               "Redis commands that failed at a limit, by the option that sets the limit.");
  for (const LimitFailures::Limit& limit : port_->hub()->limit_failures.limits())
    failures.Add(static_cast<double>(limit.count), {{"option", std::string(limit.option)}});
  failures.MoveTo(&families);
  MetricFamilyBuilder calls(prometheus::MetricType::Counter, "lamppost_kv_redis_commands_total",
                            "Commands of Redis clients that were run or queued.");
  for (const Command& command : port_->hub()->environment.commands.all())
    calls.Add(static_cast<double>(command.statistics->calls), {{"command", std::string(command.name)}});
  calls.MoveTo(&families);
  return families;
}

}  // namespace lamppost::kv::redis
