#include "services/kv/redis/server.h"

#include <unistd.h>

#include <boost/asio/executor_work_guard.hpp>
#include <boost/asio/io_context.hpp>
#include <boost/asio/post.hpp>
#include <boost/asio/steady_timer.hpp>
#include <chrono>
#include <optional>
#include <set>
#include <thread>
#include <utility>

#include "services/kv/redis/hub.h"
#include "services/kv/redis/session.h"
#include "services/server/byte_stream.h"
#include "services/server/listener.h"

namespace lamppost::kv::redis {

namespace asio = boost::asio;
using boost::system::error_code;

struct Server::State {
  State(Options options, const security::ServerTls* tls, ConnectionGuard* guard)
      : tls(tls),
        guard(guard),
        hub(std::move(options),
            [this](uint64_t delay_ms, std::function<void()> work) { Post(delay_ms, std::move(work)); }) {}

  void Post(uint64_t delay_ms, std::function<void()> work) {
    if (delay_ms == 0) return asio::post(context, std::move(work));
    auto timer = std::make_shared<asio::steady_timer>(context, std::chrono::milliseconds(delay_ms));
    timer->async_wait([timer, work = std::move(work)](error_code) { work(); });
  }

  // The thread ends when no connection is left. A connection exists until its batch is back.
  void StopIfDrained() {
    if (is_draining && connections.empty()) context.stop();
  }

  const security::ServerTls* const tls;
  ConnectionGuard* const guard;
  asio::io_context context{1};
  Hub hub;
  std::set<Connection*> connections;
  bool is_draining = false;
  std::unique_ptr<Listener> listener;
  std::thread thread;
};

// Moves bytes between a socket and its session. Belongs to the server's thread. Its pending operations own
// it.
class Server::Connection : public Session::Transport, public std::enable_shared_from_this<Connection> {
 public:
  // name: from ConnectionGuard::Add.
  Connection(State* server, asio::ip::tcp::socket socket, const std::string& peer, std::string name)
      : server_(server),
        stream_(std::move(socket), nullptr),
        timer_(server->context),
        name_(std::move(name)),
        session_(&server->hub, this, peer) {
    server_->connections.insert(this);
  }

  ~Connection() override {
    Close();
    server_->connections.erase(this);
    server_->StopIfDrained();
  }

  // The first byte shows whether the client uses TLS.
  void Start() {
    server_->guard->SetCloser(name_, [server = server_, weak = weak_from_this()](const std::string& why) {
      server->Post(0, [weak, why] {
        if (const auto self = weak.lock()) self->CloseForLimit(why);
      });
    });
    if (server_->tls == nullptr) return Pump();
    is_reading_ = true;
    stream_.socket().async_receive(asio::buffer(buffer_.data(), 1), asio::socket_base::message_peek,
                                   [self = shared_from_this()](error_code error, size_t) {
                                     if (error || self->is_closed_) return self->Close();
                                     self->Handshake();
                                   });
  }

  void Drain() {
    session_.Drain();
    Wake();
  }

  void Close() {
    if (std::exchange(is_closed_, true)) return;
    session_.Close();
    error_code ignored;
    stream_.socket().close(ignored);
    timer_.cancel();
    linger_timer_.reset();
  }

  void Wake() override {
    if (std::exchange(is_woken_, true)) return;
    asio::post(server_->context, [self = shared_from_this()] {
      self->is_woken_ = false;
      self->Pump();
    });
  }

  void WakeAt(uint64_t ms) override {
    timer_.expires_at(std::chrono::steady_clock::time_point(std::chrono::milliseconds(ms)));
    timer_.async_wait([self = shared_from_this()](error_code error) {
      if (!error) self->Pump();
    });
  }

  std::shared_ptr<void> KeepAlive() override { return shared_from_this(); }

 private:
  // An idle connection needs little memory, and a busy one few system calls.
  static constexpr size_t kReadBytesMin = size_t{2} << 10;
  static constexpr size_t kReadBytesMax = size_t{64} << 10;
  // The time in which a client can read the error that ends its session.
  static constexpr std::chrono::seconds kLingerTime{30};

  void Handshake() {
    is_in_handshake_ = true;
    if (buffer_[0] == kTlsHandshake) stream_.UseTls(server_->tls->https().get());
    stream_.Handshake([self = shared_from_this()](error_code error) {
      if (error) return self->Close();
      self->is_reading_ = false;
      self->is_in_handshake_ = false;
      self->session_.SetCertificates(self->stream_.Certificates());
      self->Pump();
    });
  }

  // Does not wait for the client, because the server needs the descriptor or the memory now.
  void CloseForLimit(const std::string& why) {
    session_.Abort(why);
    if (!is_in_handshake_) Pump();
    Close();
  }

  void LimitLingering() {
    linger_timer_.emplace(server_->context, kLingerTime).async_wait([self = shared_from_this()](error_code) {
      self->Close();
    });
  }

  void Pump() {
    if (is_closed_) return;
    // Otherwise the guard would blame gRPC's connections for the processor time of these commands.
    if (const size_t commands = session_.Advance())
      server_->guard->CountAnswers(commands, [this] { return name_; });
    if (session_.IsKnown() && !std::exchange(is_trusted_, true))
      server_->guard->Trust([this] { return name_; });
    if (session_.EndsWithError() && !linger_timer_) LimitLingering();
    if (session_.IsOver()) {
      if (!session_.EndsWithError() || !session_.WantsInput() || server_->is_draining) return Close();
      // Closing now would fail the client's writes, and it would never read the error.
      error_code ignored;
      stream_.socket().shutdown(asio::socket_base::shutdown_send, ignored);
    }
    if (const absl::string_view bytes = session_.BeginWrite(); !bytes.empty()) {
      Write(bytes);
      // A read begins with a system call, which can only succeed once the client has had time to react.
      return Wake();
    }
    if (!is_reading_ && session_.WantsInput()) Read();
  }

  void Read() {
    is_reading_ = true;
    stream_.async_read_some(
        asio::buffer(buffer_), [self = shared_from_this()](error_code error, size_t bytes) {
          self->is_reading_ = false;
          if (self->is_closed_) return;
          const bool has_ended = error == asio::error::eof || error == asio::ssl::error::stream_truncated;
          if (error && !has_ended) return self->Close();
          if (has_ended) self->session_.EndInput();
          self->session_.Receive({self->buffer_.data(), bytes});
          if (bytes == self->buffer_.size()) self->buffer_.resize(std::min(4 * bytes, kReadBytesMax));
          self->Pump();
        });
  }

  void Write(absl::string_view bytes) {
    stream_.WriteAll(asio::buffer(bytes.data(), bytes.size()),
                     [self = shared_from_this()](error_code error, size_t) {
                       if (error) return self->Close();
                       self->session_.EndWrite();
                       self->Pump();
                     });
  }

  State* const server_;
  ByteStream stream_;
  asio::steady_timer timer_;
  std::optional<asio::steady_timer> linger_timer_;
  const std::string name_;
  Session session_;
  std::vector<char> buffer_ = std::vector<char>(kReadBytesMin);
  bool is_reading_ = false;
  bool is_in_handshake_ = false;
  bool is_trusted_ = false;
  bool is_woken_ = false;
  bool is_closed_ = false;
};

Server::Server(Options options, const security::ServerTls* tls, ConnectionGuard* guard)
    : state_(std::make_unique<State>(std::move(options), tls, guard)) {}

Server::~Server() = default;

absl::Status Server::Start(const Address& address) {
  State* const state = state_.get();
  absl::StatusOr<std::unique_ptr<Listener>> listener = Listener::Open({address}, state->guard);
  if (!listener.ok()) return listener.status();
  state->listener = *std::move(listener);
  state->hub.set_port(state->listener->ports()[0]);
  state->thread = std::thread([state] {
    const auto work = asio::make_work_guard(state->context);
    state->context.run();
  });
  Listener::Acceptors acceptors;
  acceptors.all = [state](int fd) {
    // A client can have the same address at the gRPC port.
    asio::post(state->context, [state, fd, name = state->guard->Add(fd, "redis:")] {
      asio::ip::tcp::socket socket(state->context);
      error_code error;
      socket.assign(asio::ip::tcp::v6(), fd, error);
      if (error) {
        close(fd);
        return;
      }
      SetKeepalive(fd);
      std::make_shared<Connection>(state, std::move(socket), PeerOf(fd), name)->Start();
    });
  };
  state->listener->Start(std::move(acceptors));
  return absl::OkStatus();
}

int Server::port() const {
  return state_->hub.port();
}

void Server::Drain(int64_t timeout_ms) {
  State* const state = state_.get();
  if (!state->thread.joinable()) return;
  state->listener->Stop();
  asio::post(state->context, [state, timeout_ms] {
    state->is_draining = true;
    for (Connection* const connection : state->connections) connection->Drain();
    state->Post(static_cast<uint64_t>(timeout_ms), [state] {
      for (Connection* const connection : state->connections) connection->Close();
    });
    state->StopIfDrained();
  });
  state->thread.join();
  state->guard->DropClosers();
}

void Server::OnGroup(const PeerCounts& peers, std::vector<KeyEvent> events) {
  state_->hub.OnGroup(peers, std::move(events));
}

MetricFamilies Server::Collect() const {
  const Hub::Statistics& statistics = state_->hub.statistics();
  MetricFamilies families;
  AddGauge(&families, "lamppost_kv_redis_connections", "Open connections of Redis clients",
           static_cast<double>(statistics.connections));
  AddGauge(&families, "lamppost_kv_redis_buffer_bytes",
           "The memory for requests and replies of Redis clients",
           static_cast<double>(statistics.buffer_bytes));
  AddCounter(&families, "lamppost_kv_redis_errors_total", "Error replies to Redis clients",
             static_cast<double>(statistics.errors));
  AddCounter(&families, "lamppost_kv_redis_closed_total",
             "Redis connections that the node has closed, because they broke the protocol or a limit",
             static_cast<double>(statistics.closed));
  MetricFamilyBuilder calls(prometheus::MetricType::Counter, "lamppost_kv_redis_commands_total",
                            "Commands of Redis clients that were run or queued");
  for (const auto& [name, entry] : state_->hub.commands())
    calls.Add(static_cast<double>(entry.calls), {{"command", std::string(name)}});
  calls.MoveTo(&families);
  return families;
}

}  // namespace lamppost::kv::redis
