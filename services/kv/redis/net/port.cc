#include "services/kv/redis/net/port.h"

#include <netinet/tcp.h>

#include <algorithm>
#include <boost/asio/post.hpp>
#include <boost/asio/steady_timer.hpp>
#include <utility>

#include "absl/strings/str_cat.h"
#include "services/common/host.h"
#include "services/common/log.h"

namespace lamppost::kv::redis {
namespace {

// A shutdown waits this long for the replica to confirm the outstanding replies.
constexpr uint64_t kHeldAtStopMs = 1000;

// Returns at least the time since the kernel has established a connection on which nothing has been sent. The
// kernel does not tell that for a Unix socket, but the listener empties its queue well within a second.
uint64_t ConnectionAgeMs(int fd) {
  constexpr uint64_t kKernelTickMs = 10;
  tcp_info info = {};
  socklen_t size = sizeof(info);
  if (getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &size) != 0) return 1000;
  return info.tcpi_last_data_sent + kKernelTickMs;
}

}  // namespace

Channel::Channel(Port* port, Inbound inbound) : port_(port), inbound_(std::move(inbound)) {
  port_->channels_.insert(this);
  port_->CountChannels();
}

Channel::~Channel() {
  port_->channels_.erase(this);
  EndIdle();
  port_->StopIfEmpty();
}

void Channel::Start() {
  *inbound_.channel = weak_from_this();
  FollowRoute();
  if (!is_closed_) Begin();
}

void Channel::CloseForLimit(const std::string& why) {
  if (is_closed_) return;
  ++port_->hub()->statistics.closed;
  port_->hub()->closing_log.Add(inbound_.peer, why);
  Close();
}

bool Channel::IsCutOff() const {
  return !inbound_.member.empty() && inbound_.member != port_->route().peer_id;
}

void Channel::TakeSlot() {
  const std::set<Channel*>& idle = port_->idle_tunnels_;
  while (!idle.empty() && port_->slots_ + idle.size() >= port_->SlotsMax()) (*idle.begin())->Close();
  if (port_->slots_ >= port_->SlotsMax()) {
    const std::string why =
        absl::StrCat("max number of clients reached: the node allows ", port_->SlotsMax(),
                     "; use fewer, or raise --memory-bytes-max and the limit of open files");
    if (port_->offered_slots_.empty()) {
      ++port_->hub()->statistics.rejected;
      ++port_->hub()->statistics.closed;
      return port_->hub()->closing_log.Add(inbound_.peer, why);
    }
    const std::shared_ptr<Channel> oldest = port_->offered_slots_.begin()->second->lock();
    oldest->CloseForLimit(why);
    oldest->inbound_.slot.reset();
  }
  ++port_->slots_;
  inbound_.slot.reset(new uint64_t(++port_->last_slot_), [port = port_](const uint64_t* slot) {
    --port->slots_;
    port->offered_slots_.erase(*slot);
    delete slot;
  });
  OfferSlot();
  port_->guard()->Exempt(inbound_.name);
  if (port_->hub()->options.gate == nullptr) Trust();
}

void Channel::OfferSlot() {
  port_->offered_slots_[*inbound_.slot] = inbound_.channel;
}

void Channel::BeginIdle() {
  port_->idle_tunnels_.insert(this);
  port_->CountChannels();
}

void Channel::EndIdle() {
  port_->idle_tunnels_.erase(this);
  port_->CountChannels();
}

void Channel::Trust() {
  if (inbound_.slot == nullptr || inbound_.is_for_sentinel || std::exchange(is_trusted_, true)) return;
  port_->offered_slots_.erase(*inbound_.slot);
  port_->guard()->Trust([this] { return inbound_.name; });
}

Port::Port(Options options, const security::ServerTls* tls, ConnectionGuard* guard)
    : tls_(tls),
      guard_(guard),
      socket_threads_(options.socket_threads - 1),
      hub_(std::move(options), std::bind_front(&Port::Post, this)),
      next_hop_(&context_, tls, hub_.options.gate) {}

void Port::Post(uint64_t delay_ms, std::function<void()> work) {
  if (delay_ms == 0) return boost::asio::post(context_, std::move(work));
  auto timer = std::make_shared<boost::asio::steady_timer>(context_, std::chrono::milliseconds(delay_ms));
  timer->async_wait([timer, work = std::move(work)](boost::system::error_code) { work(); });
}

boost::asio::io_context* Port::NextSocketContext() {
  if (socket_threads_.empty()) return nullptr;
  return &socket_threads_[socket_turn_++ % socket_threads_.size()].context;
}

// A client that waits for a primary may need a tunnel, too.
size_t Port::SlotsMax() const {
  const size_t descriptors_each = route_.kind == Route::Kind::kExecute ? 1 : 2;
  return std::min(hub_.options.clients_max, hub_.options.descriptors_max / descriptors_each);
}

size_t Port::NextReadSize(size_t size, size_t bytes) const {
  if (hub_.backpressure.IsTight()) return kReadBytesMin;
  if (bytes == size) return std::min(4 * size, kReadBytesMax);
  return hub_.options.MayKeepBuffers(channel_count_) ? size : kReadBytesMin;
}

void Port::OnCommit() {
  const uint64_t changes = hub_.route().changes();
  const size_t members = hub_.statistics.members;
  const std::pair<uint64_t, uint64_t> permission = hub_.route().permission();
  const bool may_retry =
      std::exchange(committed_permission_, permission) != permission && has_retries_.exchange(false);
  if (!may_retry && changes == committed_changes_ && members == committed_members_) return;
  committed_changes_ = changes;
  committed_members_ = members;
  Post(0, [this] { Refresh(); });
}

void Port::Run() {
  const auto work = boost::asio::make_work_guard(context_);
  Refresh();
  if (hub_.options.sentinel) PollSentinelWatch();
  // A long queue, such as thousands of new clients, delays Tick, but is no pause.
  while (context_.run_one() > 0) CheckPause();
}

void Port::Refresh() {
  if (!is_ticking_) Tick();
  CheckPause();
  FollowRoute();
  for (const std::function<void()>& retry : std::exchange(retries_, {})) retry();
}

void Port::FollowRoute() {
  const uint64_t changes = hub_.route().changes();
  if (std::exchange(route_changes_, changes) == changes) return;
  route_ = hub_.route().route();
  next_hop_.ForgetRoute();
  next_hop_.SetAddress(route_.kind == Route::Kind::kTunnel ? route_.peer_address : "");
  ForAll(&Channel::FollowRoute);
  ReportIfDrained();
}

void Port::AwaitCommit(std::function<void()> retry) {
  retries_.push_back(std::move(retry));
  has_retries_ = true;
}

void Port::ForAll(void (Channel::*action)()) {
  std::vector<std::shared_ptr<Channel>> channels;
  for (Channel* const channel : channels_) channels.push_back(channel->shared_from_this());
  for (const std::shared_ptr<Channel>& channel : channels) ((*channel).*action)();
}

void Port::RemoveSession() {
  --sessions_;
  ReportIfDrained();
}

void Port::ReportIfDrained() {
  if (route_.kind != Route::Kind::kDrain || sessions_ > 0 || drained_version_ == route_.version) return;
  drained_version_ = route_.version;
  hub_.options.driver->ReportDrained(route_.version);
}

void Port::Tick() {
  is_ticking_ = hub_.statistics.members > 1;
  if (!is_ticking_) return hub_.pause_watch.Stop();
  CheckPause();
  Post(PauseWatch::kTickMs, [this] { Tick(); });
}

void Port::PollSentinelWatch() {
  if (sentinel_watch_.Poll()) ForAll(&Channel::AnnounceMaster);
  Post(SentinelWatch::kPollMs, [this] { PollSentinelWatch(); });
}

void Port::CheckPause() {
  if (!is_ticking_) return;
  const uint64_t now_ms = MonotonicMs();
  const uint64_t pause_ms = hub_.pause_watch.Observe(now_ms);
  if (pause_ms == 0) return;
  pause_ended_ms_ = now_ms;
  Log(LogLevel::kWarn, "the process was paused; closing all Redis connections, so that no old command runs",
      {{"pause_ms", pause_ms}});
  ForAll(&Channel::Close);
}

bool Port::Admits(int fd) {
  CheckPause();
  FollowRoute();
  return !is_stopping_ && (pause_ended_ms_ == 0 || MonotonicMs() > pause_ended_ms_ + ConnectionAgeMs(fd));
}

void Port::Stop(uint64_t timeout_ms) {
  is_stopping_ = true;
  ForAll(&Channel::Drain);
  const bool has_replicas = hub_.route().status().value_or(FailoverStatus()).in_sync.size() > 1;
  Post(has_replicas ? std::min(timeout_ms, kHeldAtStopMs) : timeout_ms, [this] {
    drops_held_output_ = true;
    Refresh();
  });
  Post(timeout_ms, [this] { ForAll(&Channel::Close); });
  StopIfEmpty();
}

void Port::StopIfEmpty() {
  if (is_stopping_ && channels_.empty()) context_.stop();
}

}  // namespace lamppost::kv::redis
