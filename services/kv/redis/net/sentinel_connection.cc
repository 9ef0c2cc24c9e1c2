// The channel of a client of the Sentinel port. It outlasts all routes, because its client waits for news of
// them. AUTH has no effect here, so the client stays unauthenticated, and can lose its slot.
//
// The channel reads again only after it has answered all requests, and answers only while little output is
// unsent. So its buffers stay small, and each client gets one short turn at a time.

#include <boost/asio/steady_timer.hpp>
#include <utility>

#include "absl/strings/strip.h"
#include "services/kv/redis/net/port.h"
#include "services/kv/redis/session/sentinel_session.h"

namespace lamppost::kv::redis {
namespace {

namespace asio = boost::asio;
using boost::system::error_code;

std::string ReachedHost(const Inbound& inbound) {
  error_code ignored;
  const std::string host = inbound.stream->socket().local_endpoint(ignored).address().to_string();
  return std::string(absl::StripPrefix(host, "::ffff:"));
}

// Nodes on one machine may know each other by a loopback address, which is of no use to a client from afar.
SentinelSession::View ViewFor(Port* port, const std::string& reached_host) {
  const auto for_client = [&](std::optional<Address> address) {
    if (address && IsLoopback(address->host) && !IsLoopback(reached_host)) address->host = reached_host;
    return address;
  };
  const Hub& hub = *port->hub();
  const PairAddresses known =
      hub.statistics.members > 1 ? port->sentinel_watch()->addresses() : PairAddresses();
  const Address reached = {.host = reached_host, .port = hub.statistics.tcp_port};
  const Address own = hub.options.sentinel->announced.value_or(for_client(known.own_redis).value_or(reached));
  return {.master = port->sentinel_watch()->master(),
          .own_redis = own,
          .own_sentinel = {.host = own.host, .port = hub.options.sentinel->port},
          .peer_redis = for_client(known.peer_redis),
          .peer_sentinel = for_client(known.peer_sentinel)};
}

class SentinelConnection final : public Channel {
 public:
  SentinelConnection(Port* port, Inbound inbound)
      : Channel(port, std::move(inbound)),
        reached_host_(ReachedHost(inbound_)),
        session_(port->hub()->options.sentinel->name),
        timer_(port->context()) {}

  void FollowRoute() override {}

  void AnnounceMaster() override {
    if (is_closed_) return;
    if (output_.size() > kTightOutputBytesMax) return CloseForLimit("it does not read its Sentinel messages");
    session_.Announce(ViewFor(port_, reached_host_), &output_);
    Pump();
  }

  void Drain() override { Close(); }

  void Close() override {
    if (std::exchange(is_closed_, true)) return;
    error_code ignored;
    inbound_.stream->socket().close(ignored);
    timer_.cancel();
  }

 private:
  void Begin() override { Pump(); }

  void Pump() {
    if (is_closed_ || !sending_.empty()) return;
    if (!input_.empty()) Answer();
    if (!output_.empty()) return Write();
    if (session_.IsOver()) return Close();
    if (input_.empty() && !is_reading_) Read();
  }

  void Answer() {
    const SentinelSession::View view = ViewFor(port_, reached_host_);
    if (!view.HasMaster() && port_->sentinel_watch()->HasJustNamedMaster()) {
      timer_.expires_after(std::chrono::milliseconds(SentinelWatch::kPollMs));
      return timer_.async_wait([self = Share(this)](error_code error) {
        if (!error) self->Pump();
      });
    }
    while (!input_.empty() && !session_.IsOver() && output_.size() < kReadBytesMin)
      session_.Answer(&input_, view, &output_);
  }

  void Read() {
    is_reading_ = true;
    inbound_.stream->Read(buffer_, [self = Share(this)](error_code error, size_t bytes) {
      if (error) return self->Close();
      self->is_reading_ = false;
      self->input_ = {self->buffer_.data(), bytes};
      self->Pump();
    });
  }

  void Write() {
    sending_ = std::exchange(output_, {});
    inbound_.stream->Write(sending_, [self = Share(this)](error_code error, size_t) {
      if (error) return self->Close();
      self->sending_.clear();
      self->Pump();
    });
  }

  const std::string reached_host_;  // The IP address at which the client has reached this node.
  SentinelSession session_;
  asio::steady_timer timer_;
  std::vector<char> buffer_ = std::vector<char>(kReadBytesMin);
  absl::string_view input_;  // The part of buffer_ that the session has not consumed.
  std::string output_;
  std::string sending_;  // Empty unless a write is pending.
  bool is_reading_ = false;
};

}  // namespace

void StartSentinelConnection(Port* port, Inbound inbound) {
  std::make_shared<SentinelConnection>(port, std::move(inbound))->Start();
}

}  // namespace lamppost::kv::redis
