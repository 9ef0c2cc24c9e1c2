// The channel that forwards the bytes of a client to the next hop, and those of the next hop back.
//
// Each direction has one buffer, and reads again only after it has written that buffer. So a slow reader
// slows down its own writer and nothing else.
//
// | event                                            | the other side gets       | the tunnel is |
// | the client closes or half-closes                 | an end mark               | reused        |
// | the client resets after a reply                  | an end mark               | reused        |
// | the client resets after a request                | a reset                   | closed        |
// | a reply cannot be written                        | a reset                   | closed        |
// | the next hop sends an end mark, as after QUIT    | a close, or an end mark   | reused        |
// | the next hop half-closes, as after a fatal error | a half-close              | closed        |

#include <boost/asio/steady_timer.hpp>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/kv/redis/net/port.h"

namespace lamppost::kv::redis {
namespace {

namespace asio = boost::asio;
using boost::system::error_code;

class Tunnel final : public Channel {
 public:
  Tunnel(Port* port, Inbound inbound, std::unique_ptr<ClientStream> outbound, const Route& route)
      : Channel(port, std::move(inbound)),
        route_version_(route.version),
        outbound_(std::move(outbound)),
        requests_{inbound_.stream.get(), outbound_.get()},
        replies_{outbound_.get(), inbound_.stream.get()},
        linger_timer_(port->context()),
        account_(port->hub()->options.budget.get(), [port, slot = inbound_.channel] {
          port->Post(0, [port, slot] {
            if (const auto self = slot->lock())
              self->CloseForLimit(port->hub()->options.budget->DescribeLimit());
          });
        }) {}

  void FollowRoute() override {
    const Route& route = port_->route();
    if (route.version != route_version_ || IsCutOff()) Close();
  }

  // The primary answers the complete requests, and then sends its end mark.
  void Drain() override {
    is_draining_ = true;
    if (!requests_.is_writing) End(&requests_);
  }

  // Resets the tunnel, so that the kernel sends no further requests.
  void Close() override {
    if (std::exchange(is_closed_, true)) return;
    error_code ignored;
    if (outbound_ != nullptr) outbound_->Reset();
    if (inbound_.stream != nullptr) inbound_.stream->socket().close(ignored);
    linger_timer_.cancel();
  }

  // Once other replies than errors have passed, the tunnel does not know where a reply ends.
  void CloseForLimit(const std::string& why) override {
    if (!is_closed_ && !is_trusted_ && line_.empty() && !replies_.is_writing && !replies_.has_ended) {
      const auto error =
          std::make_shared<std::string>(absl::StrCat("-ERR closing the connection: ", why, "\r\n"));
      inbound_.stream->Write(*error, [self = Share(this), error](error_code, size_t) {});
    }
    Channel::CloseForLimit(why);
  }

 private:
  struct Direction {
    ClientStream* from;
    ClientStream* to;
    std::vector<char> buffer = std::vector<char>(kReadBytesMin);
    bool is_writing = false;
    bool has_ended = false;

    bool IsOver() const { return has_ended && !is_writing; }
  };

  void Begin() override {
    port_->guard()->SetOutbound(inbound_.name, outbound_->socket().native_handle());
    CountBytes();
    Read(&requests_);
    Read(&replies_);
  }

  void Read(Direction* direction) {
    direction->from->Read(direction->buffer, [self = Share(this), direction](error_code error, size_t bytes) {
      self->port_->CheckPause();
      if (!self->is_closed_ && !direction->has_ended) self->OnRead(direction, error, bytes);
    });
  }

  void OnRead(Direction* direction, error_code error, size_t bytes) {
    if (!error) return Write(direction, bytes);
    const bool is_answered_client = !direction->from->is_tunnel() && !awaits_reply_;
    IsEndOfInput(error) || is_answered_client ? End(direction) : Close();
  }

  // Returns the handler of the write.
  auto BeginWrite(Direction* direction) {
    direction->is_writing = true;
    return [self = Share(this), direction](error_code error, size_t) {
      direction->is_writing = false;
      if (!self->is_closed_) self->OnWritten(direction, error);
    };
  }

  void Write(Direction* direction, size_t bytes) {
    if (direction == &replies_) CountReply(bytes);
    if (direction == &requests_ && port_->hub()->route().version() != route_version_) return Close();
    awaits_reply_ = direction == &requests_;
    const absl::string_view piece(direction->buffer.data(), bytes);
    if (direction->to->TryWrite(piece)) return OnWritten(direction, {});
    direction->to->Write(piece, BeginWrite(direction));
  }

  void OnWritten(Direction* direction, error_code error) {
    if (error && direction == &replies_) return Close();
    // The last replies of a primary that takes no more requests may still wait in the socket.
    if (error) HalfClose(direction);
    if (direction->has_ended) return LeaveIfOver();
    if (direction == &requests_ && is_draining_) return End(direction);
    const size_t size = port_->NextReadSize(direction->buffer.size(), direction->from->last_read_bytes());
    if (size != direction->buffer.size()) {
      direction->buffer = std::vector<char>(size);
      CountBytes();
    }
    Read(direction);
  }

  void End(Direction* direction) {
    if (is_closed_ || std::exchange(direction->has_ended, true)) return;
    const bool is_orderly = direction == &requests_ || outbound_->has_read_end_mark();
    if (is_orderly && direction->to->is_tunnel()) {
      direction->to->WriteEndMark(BeginWrite(direction));
    } else {
      HalfClose(direction);
      if (is_orderly) Drain();  // After QUIT, the tunnel does not wait for the client to close.
    }
    LeaveIfOver();
    if (is_closed_ || direction == &requests_) return;
    OfferSlot();
    // As at the primary, a client that is still sending gets the time to read its last error.
    linger_timer_.expires_after(kLingerTime);
    linger_timer_.async_wait([self = Share(this)](error_code) { self->Close(); });
  }

  void HalfClose(Direction* direction) {
    direction->has_ended = true;
    error_code ignored;
    direction->to->socket().shutdown(asio::socket_base::shutdown_send, ignored);
  }

  void LeaveIfOver() {
    if (!requests_.IsOver() || !replies_.IsOver()) return;
    if (outbound_->IsReusable()) port_->next_hop()->Keep(std::move(outbound_));
    if (inbound_.stream->IsReusable() && !is_draining_) StartIdleArrival(port_, std::move(inbound_));
    Close();
  }

  // Only the primary knows whether the client has authenticated. Until then, it sends only errors, the reply
  // to RESET, and the reply to QUIT, after which it ends the replies.
  void CountReply(size_t bytes) {
    port_->guard()->CountAnswers(1, [this] { return inbound_.name; });
    for (size_t i = 0; i < bytes && !is_trusted_; ++i) {
      if (line_ != "-") line_.push_back(replies_.buffer[i]);
      if (line_ != "-" && !absl::StartsWith("+RESET\r\n", line_)) Trust();
      if (replies_.buffer[i] == '\n') line_.clear();
    }
  }

  void CountBytes() {
    const size_t bytes = requests_.buffer.size() + replies_.buffer.size();
    buffer_bytes_.Set(bytes);
    account_.Set(bytes);
  }

  const uint64_t route_version_;
  std::unique_ptr<ClientStream> outbound_;
  Direction requests_;
  Direction replies_;
  asio::steady_timer linger_timer_;
  BufferBudget::Account account_;
  GaugeShare buffer_bytes_{&port_->hub()->statistics.buffer_bytes};
  std::string line_;           // The beginning of the present reply, until the client is trusted.
  bool awaits_reply_ = false;  // The latest bytes were requests.
  bool is_draining_ = false;
};

}  // namespace

void StartTunnel(Port* port, Inbound inbound, std::unique_ptr<ClientStream> outbound, const Route& route) {
  std::make_shared<Tunnel>(port, std::move(inbound), std::move(outbound), route)->Start();
}

}  // namespace lamppost::kv::redis
