// The channel that moves bytes between a socket and its session.
//
// If the port has further threads for sockets, one of them makes all calls on the stream, including those of
// TLS. Everything else stays on the server's thread.
//
// If a session ends with QUIT or with the end of its input, its tunnel stays open for the next client:
//
// | stage        | lasts until                                                            |
// | kServing     | the session is over, and all of its replies are written                |
// | kWritingEnd  | the end mark is written                                                |
// | kAwaitingEnd | the member's end mark has arrived; all requests before it are dropped  |
//
// A tunnel that drains goes through the same stages, and is then closed. The member drops its tunnels when
// the primary changes, so a handover has to wait for the end mark, which shows that all replies have passed.

#include <boost/asio/post.hpp>
#include <boost/asio/steady_timer.hpp>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/strings/strip.h"
#include "services/kv/redis/net/port.h"
#include "services/kv/redis/session/session.h"

namespace lamppost::kv::redis {
namespace {

namespace asio = boost::asio;
using boost::system::error_code;

// A refused connection closes after this time, so that a balancer can send its client to the other node.
constexpr std::chrono::seconds kRefusedConnectionTime{2};

std::string LocalAddressOf(int fd) {
  asio::ip::tcp::endpoint local;
  auto size = static_cast<socklen_t>(local.capacity());
  if (getsockname(fd, local.data(), &size) != 0 || local.data()->sa_family == AF_UNIX) return "local:0";
  return absl::StrCat(absl::StripPrefix(local.address().to_string(), "::ffff:"), ":", local.port());
}

SocketInfo SocketInfoOf(const Inbound& inbound) {
  const int fd = inbound.stream->socket().native_handle();
  return {inbound.peer, LocalAddressOf(fd), fd};
}

class Connection final : public Channel, public Session::Transport {
 public:
  Connection(Port* port, Inbound inbound, const Route& route)
      : Channel(port, std::move(inbound)),
        route_version_(route.version),
        route_kind_(route.kind),
        timer_(port->context()),
        session_(port->hub(), this, SocketInfoOf(inbound_), std::move(inbound_.certificates), route.version) {
    if (route_kind_ == Route::Kind::kRefuse) session_.Refuse();
    port_->AddSession();
    if (socket_context_ != nullptr) inbound_.stream->MoveTo(socket_context_);
  }

  ~Connection() override {
    if (IsServing()) session_.Close();
    port_->RemoveSession();
  }

  void FollowRoute() override {
    if (port_->route().version != route_version_ || IsCutOff()) return Close();
    if (port_->route().kind != route_kind_) Drain();
  }

  void Drain() override {
    is_draining_ = true;
    if (!IsServing()) return;
    session_.Drain();
    Wake();
  }

  void Close() override {
    if (std::exchange(is_closed_, true)) return;
    if (stage_ == Stage::kServing) session_.Close();
    OnSocketThread([this](auto done) {
      error_code ignored;
      inbound_.stream->socket().close(ignored);
      done(ignored, size_t{0});
    });
    timer_.cancel();
    linger_timer_.reset();
    refusal_timer_.reset();
  }

  void CloseForLimit(const std::string& why) override {
    session_.Fail(why);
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
  enum class Stage { kServing, kWritingEnd, kAwaitingEnd };

  bool IsServing() const { return !is_closed_ && stage_ == Stage::kServing; }

  void Begin() override {
    if (route_kind_ == Route::Kind::kRefuse) {
      refusal_timer_.emplace(port_->context(), kRefusedConnectionTime);
      refusal_timer_->async_wait([self = Share(this)](error_code error) {
        if (!error) self->Drain();
      });
    }
    Pump();
  }

  // Calls `start` with a completion handler, which calls `then` on the server's thread. The owner of this
  // object goes along, so the object is never destroyed on another thread.
  void OnSocketThread(auto start, void (Connection::*then)(error_code, size_t) = nullptr) {
    auto done = [self = Share(this), then](error_code error, size_t bytes) {
      if (then != nullptr) ((*self).*then)(error, bytes);
    };
    if (socket_context_ == nullptr) return start(std::move(done));
    auto go_back = [done = std::move(done), port = port_](error_code error, size_t bytes) mutable {
      asio::post(port->context(), [done = std::move(done), error, bytes] { done(error, bytes); });
    };
    asio::post(*socket_context_,
               [start, go_back = std::move(go_back)]() mutable { start(std::move(go_back)); });
  }

  void LimitLingering() {
    linger_timer_.emplace(port_->context(), kLingerTime).async_wait([self = Share(this)](error_code) {
      self->Close();
    });
  }

  void Pump() {
    port_->CheckPause();
    if (!IsServing()) return;
    const auto name = [this] { return inbound_.name; };
    // Otherwise the guard would blame gRPC's connections for the processor time of these commands.
    if (const size_t commands = session_.Advance()) port_->guard()->CountAnswers(commands, name);
    if (session_.client().login.IsKnown()) Trust();
    if (session_.phase() == Session::Phase::kFailing && !linger_timer_) LimitLingering();
    if (session_.IsOver()) {
      if (inbound_.stream->is_tunnel() && session_.phase() == Session::Phase::kDraining) return WriteEnd();
      if (is_draining_ || !session_.WantsInput()) return Close();
      // Closing now would fail the client's writes, and it would never read the error.
      OnSocketThread([this](auto done) {
        error_code ignored;
        inbound_.stream->socket().shutdown(asio::socket_base::shutdown_send, ignored);
        done(ignored, size_t{0});
      });
    }
    if (const absl::string_view bytes = session_.BeginWrite(); !bytes.empty()) {
      Write(bytes);
      // Postpones the read. Its first system call would find nothing before the client has reacted to the
      // reply.
      return Wake();
    }
    if (session_.output().IsHeld()) AwaitClearance();
    if (!is_closed_ && !is_reading_ && session_.WantsInput()) Read();
  }

  void AwaitClearance() {
    if (port_->drops_held_output()) return Close();
    if (!std::exchange(awaits_commit_, true)) {
      port_->AwaitCommit([self = Share(this)] {
        self->awaits_commit_ = false;
        if (self->is_closed_ || !self->session_.output().IsHeld()) return;
        self->session_.output().MaySend() ? self->Pump() : self->AwaitClearance();
      });
    }
    if (session_.output().MaySend()) Wake();  // The commit may have come just before AwaitCommit.
  }

  void Read() {
    is_reading_ = true;
    OnSocketThread([this](auto done) { inbound_.stream->Read(buffer_, std::move(done)); },
                   &Connection::OnRead);
  }

  void OnRead(error_code error, size_t bytes) {
    is_reading_ = false;
    if (is_closed_) return;
    if (error && !IsEndOfInput(error)) return Close();
    if (stage_ == Stage::kWritingEnd) return;
    if (stage_ == Stage::kAwaitingEnd) return error ? Leave() : Read();
    if (error) session_.EndInput();
    session_.Receive({buffer_.data(), bytes});
    const size_t size = port_->NextReadSize(buffer_.size(), inbound_.stream->last_read_bytes());
    if (size != buffer_.size()) buffer_ = std::vector<char>(size);
    Pump();
  }

  // A plain socket usually takes all bytes at once, which saves a handler.
  void Write(absl::string_view bytes) {
    if (socket_context_ == nullptr && inbound_.stream->TryWrite(bytes)) return session_.EndWrite();
    OnSocketThread([this, bytes](auto done) { inbound_.stream->Write(bytes, std::move(done)); },
                   &Connection::OnWritten);
  }

  void OnWritten(error_code error, size_t) {
    if (error) return Close();
    session_.EndWrite();
    Pump();
  }

  void WriteEnd() {
    stage_ = Stage::kWritingEnd;
    session_.Close();
    OfferSlot();
    LimitLingering();
    OnSocketThread([this](auto done) { inbound_.stream->WriteEndMark(std::move(done)); },
                   &Connection::OnEndWritten);
  }

  void OnEndWritten(error_code error, size_t) {
    if (error || is_closed_) return Close();
    stage_ = Stage::kAwaitingEnd;
    if (!is_reading_) Read();
  }

  void Leave() {
    if (is_draining_ || !inbound_.stream->IsReusable()) return Close();
    is_closed_ = true;
    timer_.cancel();
    linger_timer_.reset();
    refusal_timer_.reset();
    if (socket_context_ != nullptr) inbound_.stream->MoveTo(&port_->context());
    StartIdleArrival(port_, std::move(inbound_));
  }

  asio::io_context* const socket_context_ = port_->NextSocketContext();  // Null: the server's thread.
  const uint64_t route_version_;
  const Route::Kind route_kind_;  // kExecute or kRefuse.
  asio::steady_timer timer_;
  std::optional<asio::steady_timer> linger_timer_;
  std::optional<asio::steady_timer> refusal_timer_;
  Session session_;
  std::vector<char> buffer_ = std::vector<char>(kReadBytesMin);
  Stage stage_ = Stage::kServing;
  bool is_reading_ = false;
  bool is_woken_ = false;
  bool is_draining_ = false;
  bool awaits_commit_ = false;
};

}  // namespace

void StartConnection(Port* port, Inbound inbound, const Route& route) {
  std::make_shared<Connection>(port, std::move(inbound), route)->Start();
}

}  // namespace lamppost::kv::redis
