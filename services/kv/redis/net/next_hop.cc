#include "services/kv/redis/net/next_hop.h"

#include <algorithm>
#include <boost/asio/connect.hpp>
#include <boost/asio/steady_timer.hpp>
#include <chrono>
#include <thread>
#include <utility>

#include "absl/strings/match.h"
#include "services/common/host.h"
#include "services/common/log.h"
#include "services/common/resolve_host.h"
#include "services/kv/core/failover/options.h"
#include "services/server/net/listener.h"

namespace lamppost::kv::redis {
namespace {

namespace asio = boost::asio;
using boost::system::error_code;

constexpr std::chrono::seconds kAttemptTime{5};
// If an idle tunnel turns out to be closed within this time, the same attempt opens a new one. Later, the
// cause may be a pause of the other node, so the caller has to check whether its client has given up.
constexpr uint64_t kReconnectMs = FailoverOptions::kTimeoutMinMs;
// After a fail-over, all clients connect at once. If their attempts all ran together, none would end in time.
constexpr size_t kRunningAttemptsMax = 64;
constexpr uint64_t kLookupIntervalMs = 1000;
// Attempts also fail during each fail-over, so only a longer series is worth a warning.
constexpr uint64_t kFirstWarningMs = 5000;
constexpr uint64_t kFailingMs = 10'000;  // See IsFailing.
constexpr uint64_t kNextWarningMs = 60'000;

// Skips everything but IP addresses.
std::vector<asio::ip::tcp::endpoint> EndpointsOf(const std::vector<std::string>& hosts, int port) {
  std::vector<asio::ip::tcp::endpoint> endpoints;
  for (const std::string& host : hosts) {
    error_code error;
    const asio::ip::address ip = asio::ip::make_address(host, error);
    if (!error) endpoints.emplace_back(ip, static_cast<uint16_t>(port));
  }
  return endpoints;
}

}  // namespace

std::string CertifiedNode(ByteStream* stream, security::Gate* gate, const std::string& peer) {
  const absl::StatusOr<security::Caller> caller =
      gate->Identify({stream->certificates(), std::nullopt}, peer);
  return caller.ok() && caller->identity.kind == security::Identity::Kind::kNode ? caller->identity.name : "";
}

// While an attempt waits, NextHop::waiting_ owns it. Once it runs, the handlers of its operations own it.
class NextHop::Attempt : public std::enable_shared_from_this<Attempt> {
 public:
  Attempt(NextHop* hop, const Preamble& preamble, Done done)
      : hop_(hop),
        receiver_(preamble.receiver),
        preamble_(preamble.Encode()),
        done_(std::move(done)),
        timer_(*hop->context_) {}

  void Start() {
    if (done_ == nullptr) return;
    ++hop_->running_;
    timer_.expires_after(kAttemptTime);
    // Every end of the attempt cancels the timer, so this handler runs then, too.
    timer_.async_wait([self = shared_from_this()](error_code) {
      self->Fail("it does not respond");
      --self->hop_->running_;
      self->hop_->StartWaiting();
    });
    stream_ = hop_->TakeIdle();
    if (stream_ == nullptr) return Connect();
    reconnect_until_ms_ = MonotonicMs() + kReconnectMs;
    SendPreamble();
  }

  void Cancel() {
    if (std::exchange(done_, nullptr) == nullptr) return;
    error_code ignored;
    if (stream_ != nullptr) stream_->socket().close(ignored);
    timer_.cancel();
  }

 private:
  // The handler of an operation.
  struct Step {
    template <typename... Results>
    void operator()(error_code error, const Results&...) const {
      if (self->done_ == nullptr) return;
      if (!error) return ((*self).*next)();
      if (MonotonicMs() < self->reconnect_until_ms_) return self->Connect();
      self->Fail(error == asio::error::eof ? "it refuses the tunnel" : error.message());
    }

    std::shared_ptr<Attempt> self;
    void (Attempt::*next)();
  };

  Step Then(void (Attempt::*next)()) { return {shared_from_this(), next}; }

  void Connect() {
    reconnect_until_ms_ = 0;
    stream_ = std::make_unique<ClientStream>(asio::ip::tcp::socket(*hop_->context_),
                                             ClientStream::Kind::kTunnel, hop_->gate_);
    if (!hop_->endpoints_.empty()) unconnected_ = hop_->endpoints_.front();
    asio::async_connect(stream_->socket(), hop_->endpoints_, Then(&Attempt::Handshake));
  }

  void Handshake() {
    unconnected_.reset();
    error_code ignored;
    stream_->socket().set_option(asio::ip::tcp::no_delay(true), ignored);
    SetKeepalive(stream_->socket().native_handle());
    if (hop_->tls_ == nullptr) return SendPreamble();
    stream_->UseTls(hop_->tls_->https().get());
    stream_->HandshakeAsClient(kTunnelAlpn, Then(&Attempt::CheckCertificate));
  }

  void CheckCertificate() {
    if (CertifiedNode(stream_.get(), hop_->gate_, PeerOf(stream_->socket().native_handle())) != receiver_)
      return Fail("its certificate is invalid, or belongs to another node");
    SendPreamble();
  }

  void SendPreamble() { stream_->WriteAll(asio::buffer(preamble_), Then(&Attempt::ReadAnswer)); }

  void ReadAnswer() { stream_->async_read_some(asio::buffer(&answer_, 1), Then(&Attempt::Finish)); }

  void Finish() {
    const bool lacks_users = answer_ == kTunnelAcceptedWithoutUsers;
    if (lacks_users && hop_->gate_ != nullptr)
      return Fail("it would not check the clients' passwords; give it the same --access-file");
    if (!lacks_users && answer_ != kTunnelAccepted) return Fail("it does not support tunnels");
    hop_->failing_until_ms_ = hop_->warning_due_ms_ = 0;
    timer_.cancel();
    std::exchange(done_, nullptr)(std::move(stream_));
  }

  void Fail(const std::string& why) {
    const Done done = done_;
    if (done == nullptr) return;
    Cancel();
    // An IP address that never answers would otherwise hide the others.
    Endpoints& endpoints = hop_->endpoints_;
    if (!endpoints.empty() && endpoints.front() == unconnected_)
      std::rotate(endpoints.begin(), endpoints.begin() + 1, endpoints.end());
    hop_->CountFailure(receiver_, endpoints.empty() ? "its name cannot be resolved" : why);
    done(nullptr);
  }

  NextHop* const hop_;
  const std::string receiver_;
  const std::string preamble_;
  Done done_;  // Null once the attempt has ended.
  std::unique_ptr<ClientStream> stream_;
  asio::steady_timer timer_;
  std::optional<asio::ip::tcp::endpoint> unconnected_;  // The first endpoint, until any has answered.
  uint64_t reconnect_until_ms_ = 0;                     // 0: the tunnel is new.
  char answer_ = 0;
};

void NextHop::SetAddress(const std::string& url) {
  if (std::exchange(url_, url) == url) return;
  name_.reset();
  endpoints_.clear();
  lookup_ = {};
  lookup_due_ms_ = 0;
  const absl::StatusOr<Address> address = ParseAddress(url);
  if (!address.ok()) return;
  const bool is_local = absl::EqualsIgnoreCase(address->host, "localhost");  // Even if /etc/hosts lacks it.
  endpoints_ = is_local ? EndpointsOf({"127.0.0.1", "::1"}, address->port)
                        : EndpointsOf({address->host}, address->port);
  if (endpoints_.empty()) name_ = *address;
  Resolve();
}

void NextHop::Resolve() {
  if (lookup_.valid() && lookup_.wait_for(std::chrono::seconds(0)) == std::future_status::ready) {
    Endpoints found = lookup_.get();
    if (!found.empty() && !std::ranges::is_permutation(found, endpoints_)) endpoints_ = std::move(found);
  }
  if (!name_ || lookup_.valid() || MonotonicMs() < lookup_due_ms_) return;
  lookup_due_ms_ = MonotonicMs() + kLookupIntervalMs;
  // A lookup cannot be cancelled, so nothing waits for its thread.
  std::packaged_task<Endpoints()> lookup([name = *name_] {
    return EndpointsOf(ResolveHost(name.host).value_or(std::vector<std::string>()), name.port);
  });
  lookup_ = lookup.get_future();
  std::thread(std::move(lookup)).detach();
}

std::function<void()> NextHop::Open(const Preamble& preamble, Done done) {
  Resolve();
  const auto attempt = std::make_shared<Attempt>(this, preamble, std::move(done));
  waiting_.push_back(attempt);
  StartWaiting();
  return [weak = std::weak_ptr(attempt)] {
    if (const auto running = weak.lock()) running->Cancel();
  };
}

void NextHop::Keep(std::unique_ptr<ClientStream> tunnel) {
  if (!tunnel->Reuse().empty()) return tunnel->Reset();
  idle_.push_back({std::move(tunnel), std::chrono::steady_clock::now() + kIdleTime});
  CloseExpired();
}

// Takes the newest, so that the spare tunnels of a burst expire.
std::unique_ptr<ClientStream> NextHop::TakeIdle() {
  while (!idle_.empty()) {
    std::unique_ptr<ClientStream> tunnel = std::move(idle_.back().tunnel);
    idle_.pop_back();
    if (!tunnel->IsOutdated()) return tunnel;
    tunnel->Reset();
  }
  return nullptr;
}

bool NextHop::IsFailing() const {
  const uint64_t until_ms = failing_until_ms_;
  return until_ms != 0 && MonotonicMs() < until_ms;
}

void NextHop::ForgetRoute() {
  failing_until_ms_ = warning_due_ms_ = 0;
  for (const Idle& idle : std::exchange(idle_, {})) idle.tunnel->Reset();
}

void NextHop::CloseExpired() {
  const auto now = std::chrono::steady_clock::now();
  for (; !idle_.empty() && idle_.front().until <= now; idle_.pop_front()) idle_.front().tunnel->Reset();
  if (idle_.empty() || std::exchange(is_idle_timer_set_, true)) return;
  idle_timer_.expires_at(idle_.front().until);
  idle_timer_.async_wait([this](error_code error) {
    if (error) return;
    is_idle_timer_set_ = false;
    CloseExpired();
  });
}

void NextHop::StartWaiting() {
  for (; running_ < kRunningAttemptsMax && !waiting_.empty(); waiting_.pop_front()) waiting_.front()->Start();
}

void NextHop::CountFailure(const std::string& node_id, const std::string& why) {
  const uint64_t now_ms = MonotonicMs();
  if (warning_due_ms_ == 0) warning_due_ms_ = now_ms + kFirstWarningMs;
  if (now_ms >= warning_due_ms_ || failing_until_ms_ != 0) failing_until_ms_ = now_ms + kFailingMs;
  if (now_ms < warning_due_ms_) return;
  warning_due_ms_ = now_ms + kNextWarningMs;
  Log(LogLevel::kWarn, "cannot forward Redis connections, so they are waiting; see the log of the other node",
      {{"peer", node_id}, {"address", url_}, {"why", why}});
}

}  // namespace lamppost::kv::redis
