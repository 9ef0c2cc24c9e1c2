// The channel that moves bytes between a socket and its session.

#include <algorithm>
#include <boost/asio/post.hpp>
#include <boost/asio/steady_timer.hpp>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/strings/strip.h"
#include "services/kv/redis/port.h"
#include "services/kv/redis/session.h"

namespace lamppost::kv::redis {
namespace {

namespace asio = boost::asio;
using boost::system::error_code;

std::string LocalAddressOf(int fd) {
  asio::ip::tcp::endpoint local;
  auto size = static_cast<socklen_t>(local.capacity());
  if (getsockname(fd, local.data(), &size) != 0 || local.data()->sa_family == AF_UNIX) return "local:0";
  return absl::StrCat(absl::StripPrefix(local.address().to_string(), "::ffff:"), ":", local.port());
}

class Connection final : public Channel, public Session::Transport {
 public:
  Connection(Port* port, Inbound inbound, uint64_t generation)
      : Channel(port, std::move(inbound)),
        generation_(generation),
        timer_(port->context()),
        session_(port->hub(), this, inbound_.peer, generation) {
    session_.SetCertificates(std::move(inbound_.certificates));
    const int fd = inbound_.stream->socket().native_handle();
    session_.SetSocket(fd, LocalAddressOf(fd));
    port_->AddSession();
  }

  ~Connection() override {
    Close();
    port_->RemoveSession();
  }

  void FollowRoute() override {
    if (port_->route().generation != generation_ || IsCutOff()) return Close();
    if (port_->route().kind != Route::Kind::kExecute) Drain();
  }

  void Drain() override {
    is_draining_ = true;
    session_.Drain();
    Wake();
  }

  void Close() override {
    if (std::exchange(is_closed_, true)) return;
    session_.Close();
    error_code ignored;
    inbound_.stream->socket().close(ignored);
    timer_.cancel();
    linger_timer_.reset();
  }

  void CloseForLimit(const std::string& why) override {
    session_.Abort(why);
    Pump();
    Close();
  }

  void Wake() override {
    if (std::exchange(is_woken_, true)) return;
    asio::post(port_->context(), [self = Share(this)] {
      self->is_woken_ = false;
      self->Pump();
    });
  }

  void WakeAt(uint64_t ms) override {
    timer_.expires_at(std::chrono::steady_clock::time_point(std::chrono::milliseconds(ms)));
    timer_.async_wait([self = Share(this)](error_code error) {
      if (!error) self->Pump();
    });
  }

  std::shared_ptr<void> KeepAlive() override { return shared_from_this(); }

 private:
  void Begin() override { Pump(); }

  void LimitLingering() {
    linger_timer_.emplace(port_->context(), kLingerTime).async_wait([self = Share(this)](error_code) {
      self->Close();
    });
  }

  void Pump() {
    port_->CheckPause();
    if (is_closed_) return;
    const auto name = [this] { return inbound_.name; };
    // Otherwise the guard would blame gRPC's connections for the processor time of these commands.
    if (const size_t commands = session_.Advance()) port_->guard()->CountAnswers(commands, name);
    if (session_.IsKnown() && !std::exchange(is_trusted_, true)) port_->guard()->Trust(name);
    if (session_.EndsWithError() && !linger_timer_) LimitLingering();
    if (session_.IsOver()) {
      if (!session_.EndsWithError() || !session_.WantsInput() || is_draining_) return Close();
      // Closing now would fail the client's writes, and it would never read the error.
      error_code ignored;
      inbound_.stream->socket().shutdown(asio::socket_base::shutdown_send, ignored);
    }
    if (const absl::string_view bytes = session_.BeginWrite(); !bytes.empty()) {
      Write(bytes);
      // A read begins with a system call, which can only succeed once the client has had time to react.
      return Wake();
    }
    if (session_.HoldsOutput()) AwaitRelease();
    if (!is_closed_ && !is_reading_ && session_.WantsInput()) Read();
  }

  void AwaitRelease() {
    if (port_->drops_held_output()) return Close();
    if (!std::exchange(awaits_commit_, true)) {
      port_->AwaitCommit([self = Share(this)] {
        self->awaits_commit_ = false;
        if (self->is_closed_ || !self->session_.HoldsOutput()) return;
        self->session_.MayRelease() ? self->Pump() : self->AwaitRelease();
      });
    }
    if (session_.MayRelease()) Wake();  // The commit may have come just before AwaitCommit.
  }

  void Read() {
    is_reading_ = true;
    inbound_.stream->async_read_some(asio::buffer(buffer_),
                                     [self = Share(this)](error_code error, size_t bytes) {
                                       self->is_reading_ = false;
                                       if (self->is_closed_) return;
                                       if (error && !IsEndOfInput(error)) return self->Close();
                                       if (error) self->session_.EndInput();
                                       self->session_.Receive({self->buffer_.data(), bytes});
                                       if (bytes == self->buffer_.size())
                                         self->buffer_.resize(std::min(4 * bytes, kReadBytesMax));
                                       self->Pump();
                                     });
  }

  void Write(absl::string_view bytes) {
    inbound_.stream->WriteAll(asio::buffer(bytes.data(), bytes.size()),
                              [self = Share(this)](error_code error, size_t) {
                                if (error) return self->Close();
                                self->session_.EndWrite();
                                self->Pump();
                              });
  }

  const uint64_t generation_;
  asio::steady_timer timer_;
  std::optional<asio::steady_timer> linger_timer_;
  Session session_;
  std::vector<char> buffer_ = std::vector<char>(kReadBytesMin);
  bool is_reading_ = false;
  bool is_trusted_ = false;
  bool is_woken_ = false;
  bool is_draining_ = false;
  bool awaits_commit_ = false;
};

}  // namespace

void StartConnection(Port* port, Inbound inbound, const Route& route) {
  std::make_shared<Connection>(port, std::move(inbound), route.generation)->Start();
}

}  // namespace lamppost::kv::redis
