#include "services/server/http_server.h"

#include <netinet/tcp.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <boost/asio/executor_work_guard.hpp>
#include <boost/asio/io_context.hpp>
#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/post.hpp>
#include <boost/asio/ssl/stream.hpp>
#include <boost/asio/steady_timer.hpp>
#include <boost/asio/strand.hpp>
#include <boost/asio/thread_pool.hpp>
#include <boost/asio/write.hpp>
#include <boost/beast/http/empty_body.hpp>
#include <boost/beast/http/message.hpp>
#include <boost/beast/http/parser.hpp>
#include <boost/beast/http/string_body.hpp>
#include <boost/beast/http/write.hpp>
#include <chrono>
#include <list>
#include <optional>
#include <sstream>
#include <thread>
#include <utility>

#include "absl/algorithm/container.h"
#include "absl/base/thread_annotations.h"
#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "absl/synchronization/mutex.h"
#include "absl/synchronization/notification.h"
#include "absl/time/time.h"
#include "services/security/certificate.h"

namespace lamppost {

namespace asio = boost::asio;
namespace http = boost::beast::http;
using boost::system::error_code;

namespace {

constexpr size_t kReadBytes = 4096;
constexpr size_t kWriteBytes = 64 << 10;  // HttpLimits::write_ms applies to each such block.
constexpr int64_t kLingerMs = 2000;
constexpr size_t kLargeBodyBytes = 4 << 10;
constexpr int64_t kAcceptRetryMs = 200;  // While the process has no free descriptor.

// A connection with or without TLS.
class ByteStream {
 public:
  using Done = std::function<void(error_code error, size_t bytes)>;

  virtual ~ByteStream() = default;
  virtual void Handshake(std::function<void(error_code)> done) = 0;
  virtual void Read(asio::mutable_buffer into, Done done) = 0;
  virtual void WriteAll(asio::const_buffer bytes, Done done) = 0;
  virtual std::string Certificates() = 0;
  virtual asio::ip::tcp::socket& socket() = 0;
};

class PlainStream final : public ByteStream {
 public:
  explicit PlainStream(asio::ip::tcp::socket socket) : socket_(std::move(socket)) {}

  void Handshake(std::function<void(error_code)> done) override { done({}); }
  void Read(asio::mutable_buffer into, Done done) override { socket_.async_read_some(into, std::move(done)); }
  void WriteAll(asio::const_buffer bytes, Done done) override {
    asio::async_write(socket_, bytes, std::move(done));
  }
  std::string Certificates() override { return ""; }
  asio::ip::tcp::socket& socket() override { return socket_; }

 private:
  asio::ip::tcp::socket socket_;
};

class TlsStream final : public ByteStream {
 public:
  TlsStream(asio::ip::tcp::socket socket, const std::shared_ptr<SSL_CTX>& context)
      : context_(Share(context.get())), stream_(std::move(socket), context_) {}

  void Handshake(std::function<void(error_code)> done) override {
    stream_.async_handshake(asio::ssl::stream_base::server, std::move(done));
  }
  void Read(asio::mutable_buffer into, Done done) override { stream_.async_read_some(into, std::move(done)); }
  void WriteAll(asio::const_buffer bytes, Done done) override {
    asio::async_write(stream_, bytes, std::move(done));
  }
  std::string Certificates() override { return security::CertificatesOf(stream_.native_handle()); }
  asio::ip::tcp::socket& socket() override { return stream_.next_layer(); }

 private:
  // Asio's object frees the reference.
  static SSL_CTX* Share(SSL_CTX* context) {
    SSL_CTX_up_ref(context);
    return context;
  }

  asio::ssl::context context_;
  asio::ssl::stream<asio::ip::tcp::socket> stream_;
};

// Lets the kernel notice clients whose machine or network is gone, like gRPC's keepalive. The last option is
// for data that the client does not acknowledge.
void SetKeepalive(int fd) {
  const auto set = [fd](int level, int name, int value) {
    setsockopt(fd, level, name, &value, sizeof(value));
  };
  set(SOL_SOCKET, SO_KEEPALIVE, 1);
  set(IPPROTO_TCP, TCP_KEEPIDLE, 10);
  set(IPPROTO_TCP, TCP_KEEPINTVL, 5);
  set(IPPROTO_TCP, TCP_KEEPCNT, 2);
  set(IPPROTO_TCP, TCP_USER_TIMEOUT, 30'000);
}

std::string HeadOf(const HttpAnswer& answer, std::optional<size_t> length, bool keeps_alive) {
  http::response<http::empty_body> head(static_cast<http::status>(answer.status), 11);
  if (!answer.content_type.empty()) head.set(http::field::content_type, answer.content_type);
  for (const auto& [name, value] : answer.headers) head.insert(name, value);
  if (length) {
    head.content_length(*length);
  } else {
    head.chunked(true);
  }
  head.keep_alive(keeps_alive);
  std::ostringstream text;
  text << head.base();
  return text.str();
}

std::string ChunkOf(const std::string& part) {
  return part.empty() ? "" : absl::StrCat(absl::Hex(part.size()), "\r\n", part, "\r\n");
}

// Counts a large body in the sum of all, as long as it exists.
class BodyBytes {
 public:
  explicit BodyBytes(std::shared_ptr<std::atomic<size_t>> sum) : sum_(std::move(sum)) {}
  ~BodyBytes() { *sum_ -= bytes_; }
  BodyBytes(const BodyBytes&) = delete;
  BodyBytes& operator=(const BodyBytes&) = delete;

  // Returns the new sum.
  size_t Set(size_t bytes) {
    if (bytes <= kLargeBodyBytes) return 0;
    const size_t more = bytes - std::exchange(bytes_, bytes);
    return *sum_ += more;
  }
  size_t bytes() const { return bytes_; }

 private:
  const std::shared_ptr<std::atomic<size_t>> sum_;
  size_t bytes_ = 0;
};

}  // namespace

const std::string& HttpRequest::Header(const std::string& lower_case_name) const {
  static const std::string* const none = new std::string;
  const auto it = headers.find(lower_case_name);
  return it == headers.end() ? *none : it->second;
}

HttpAnswer TextAnswer(int status, std::string text) {
  return {status, "text/plain; charset=utf-8", std::move(text), {}};
}

// One client. All members belong to the server's thread.
class HttpConnection : public std::enable_shared_from_this<HttpConnection> {
 public:
  using Next = HttpExchange::Next;

  // What all connections of a server share.
  struct Common {
    HttpHandler handler;
    HttpLimits limits;
    std::shared_ptr<std::atomic<size_t>> body_bytes;  // Of all large bodies.
    std::function<void()> close_largest;              // Closes the connection that has sent the largest body.
  };

  HttpConnection(std::unique_ptr<ByteStream> stream, std::string peer, bool is_encrypted,
                 const Common* common, std::function<void()> on_close)
      : stream_(std::move(stream)),
        timer_(stream_->socket().get_executor()),
        posts_(stream_->socket().get_executor()),
        peer_(std::move(peer)),
        is_encrypted_(is_encrypted),
        common_(common),
        on_close_(std::move(on_close)) {}

  void Start() {
    Limit(common_->limits.request_ms);
    stream_->Handshake([self = shared_from_this()](error_code error) {
      if (error) return self->Close();
      self->certificates_ = self->stream_->Certificates();
      self->Await();
    });
  }

  bool IsReading() const { return state_ == State::kReading; }
  // Of a large request that is still arriving, otherwise 0.
  size_t BodyBytesReceived() const {
    return IsReading() && body_bytes_ != nullptr ? body_bytes_->bytes() : 0;
  }

  // Closes the connection now, or when the client has its answer.
  void Drain() {
    is_draining_ = true;
    if (IsReading() && !has_begun_) return Close();
    if (!unsent_.empty()) Limit(WriteMs());
  }

  void Close() {
    if (state_ == State::kClosed) return;
    state_ = State::kClosed;
    ++exchange_;
    body_bytes_.reset();
    error_code ignored;
    timer_.cancel();
    stream_->socket().close(ignored);
    if (const auto on_disconnect = std::exchange(on_disconnect_, nullptr)) on_disconnect();
    for (const Part& part : std::exchange(unsent_, {})) part.next();
    on_close_();
  }

  // See HttpExchange. Once the client has disconnected, these functions only call `next`.

  void Send(uint64_t exchange, HttpAnswer answer, Next next) {
    Post(exchange, std::move(next), [this, answer = std::move(answer)](Next next) {
      const bool has_body = method_ != "HEAD";
      WriteLast(HeadOf(answer, answer.body.size(), KeepsAlive()) + (has_body ? answer.body : ""),
                std::move(next));
    });
  }

  void Begin(uint64_t exchange, HttpAnswer answer) {
    Post(
        exchange, [] {},
        [this, answer = std::move(answer)](Next next) {
          Write(HeadOf(answer, std::nullopt, KeepsAlive()), std::move(next));
        });
  }

  void Write(uint64_t exchange, std::string part, Next next) {
    Post(exchange, std::move(next),
         [this, part = std::move(part)](Next next) { Write(ChunkOf(part), std::move(next)); });
  }

  void End(uint64_t exchange, std::string last_part, Next next) {
    Post(exchange, std::move(next), [this, part = std::move(last_part)](Next next) {
      WriteLast(ChunkOf(part) + "0\r\n\r\n", std::move(next));
    });
  }

 private:
  enum class State { kReading, kAnswering, kLingering, kClosed };

  struct Part {
    std::shared_ptr<const std::string> bytes;
    Next next;
  };

  bool KeepsAlive() const { return keeps_alive_ && !is_draining_; }
  int64_t WriteMs() const { return is_draining_ ? kLingerMs : common_->limits.write_ms; }

  void Post(uint64_t exchange, Next next, std::function<void(Next)> action) {
    asio::post(posts_, [self = shared_from_this(), exchange, next = std::move(next),
                        action = std::move(action)]() mutable {
      if (exchange != self->exchange_) return next();
      action(std::move(next));
    });
  }

  // Closes the connection after this time, unless Limit or RemoveLimit is called before.
  void Limit(int64_t ms) {
    timer_.expires_after(std::chrono::milliseconds(ms));
    timer_.async_wait([self = shared_from_this()](error_code error) {
      // The limit may have changed after the timer had expired, but before this call.
      if (!error && self->timer_.expiry() <= asio::steady_timer::clock_type::now()) self->Close();
    });
  }

  void RemoveLimit() { timer_.expires_at(asio::steady_timer::time_point::max()); }

  // Waits for the next request.
  void Await() {
    if (is_draining_) return Close();
    state_ = State::kReading;
    parser_.emplace();
    parser_->header_limit(static_cast<uint32_t>(common_->limits.header_bytes_max));
    parser_->body_limit(common_->limits.body_bytes_max);
    parser_->eager(true);
    body_bytes_ = std::make_shared<BodyBytes>(common_->body_bytes);
    has_begun_ = false;
    has_continued_ = false;
    Limit(common_->limits.idle_ms);
    Parse();
  }

  void Read() {
    if (is_reading_ || state_ == State::kClosed) return;
    is_reading_ = true;
    stream_->Read(asio::buffer(buffer_), [self = shared_from_this()](error_code error, size_t bytes) {
      self->is_reading_ = false;
      if (error) return self->Close();
      self->OnRead(bytes);
    });
  }

  void OnRead(size_t bytes) {
    if (state_ == State::kLingering) return Read();  // Until the client closes the connection.
    received_.append(buffer_.data(), bytes);
    if (IsReading()) return Parse();
    // The next request has begun before the answer to this one. Reads on to notice that the client
    // disconnects.
    if (received_.size() > common_->limits.header_bytes_max) return Close();
    Read();
  }

  void Parse() {
    if (received_.empty()) return Read();
    if (!std::exchange(has_begun_, true)) Limit(common_->limits.request_ms);
    error_code error;
    size_t used = 1;
    while (!received_.empty() && !parser_->is_done() && !error && used > 0) {
      used = parser_->put(asio::buffer(received_), error);
      received_.erase(0, used);
    }
    if (error && error != http::error::need_more) return Refuse(error);
    // Clients that offer both protocols with TLS expect HTTP/2, and do not end the request before the answer.
    if (parser_->is_header_done() &&
        parser_->get()[http::field::content_type].starts_with("application/grpc"))
      return Refuse(415, "gRPC needs HTTP/2; the client must offer only h2 in its ALPN list");
    // Beast ignores other encodings than "chunked", and would take the body for the next request.
    if (parser_->is_header_done() && !parser_->chunked() &&
        parser_->get().count(http::field::transfer_encoding) > 0)
      return Refuse(http::error::bad_transfer_encoding);
    if (body_bytes_->Set(parser_->get().body().size()) > common_->limits.large_bodies_bytes_max) {
      common_->close_largest();
      if (!IsReading()) return;  // It was this one.
    }
    if (parser_->is_done()) return Handle();
    // Beast limits neither the extensions of a chunk nor the trailers after the last one.
    if (received_.size() > common_->limits.header_bytes_max) return Refuse(http::error::header_limit);
    if (parser_->is_header_done() && !std::exchange(has_continued_, true) &&
        boost::beast::iequals(parser_->get()[http::field::expect], "100-continue")) {
      return Write("HTTP/1.1 100 Continue\r\n\r\n", [self = shared_from_this()] {
        if (self->state_ != State::kClosed) self->Limit(self->common_->limits.request_ms);
        self->Read();
      });
    }
    Read();
  }

  void Handle() {
    state_ = State::kAnswering;
    RemoveLimit();  // The handler decides how long the answer may take.
    auto message = parser_->release();
    HttpRequest request;
    request.method = method_ = std::string(message.method_string());
    const std::string target(message.target());
    request.path = target.substr(0, target.find('?'));
    for (const auto& field : message) {
      std::string& value = request.headers[absl::AsciiStrToLower(std::string(field.name_string()))];
      if (!value.empty()) value += ", ";
      value.append(field.value().data(), field.value().size());
    }
    request.body = std::move(message.body());
    request.body_bytes = std::move(body_bytes_);
    request.peer = peer_;
    request.certificates = certificates_;
    request.is_encrypted = is_encrypted_;
    keeps_alive_ = message.keep_alive() && message.version() >= 11;
    on_disconnect_ = common_->handler(std::move(request), HttpExchange(shared_from_this(), exchange_));
    Read();  // Notices a client that disconnects.
  }

  void Refuse(error_code error) {
    Refuse(error == http::error::body_limit     ? 413
           : error == http::error::header_limit ? 431
                                                : 400,
           absl::StrCat("invalid HTTP request: ", error.message()));
  }

  void Refuse(int status, const std::string& why) {
    state_ = State::kAnswering;
    keeps_alive_ = false;
    const HttpAnswer answer = TextAnswer(status, why + "\n");
    WriteLast(HeadOf(answer, answer.body.size(), false) + answer.body, [] {});
  }

  // Parts can follow each other at once, but Asio writes one buffer at a time.
  void Write(std::string bytes, Next next) {
    unsent_.push_back({std::make_shared<const std::string>(std::move(bytes)), std::move(next)});
    if (unsent_.size() == 1) WriteFirst(0);
  }

  void WriteLast(std::string bytes, Next next) {
    Write(std::move(bytes), [self = shared_from_this(), next = std::move(next)] {
      next();
      self->Finish();
    });
  }

  void WriteFirst(size_t begin) {
    Limit(WriteMs());
    const std::shared_ptr<const std::string> bytes = unsent_.front().bytes;
    const size_t size = std::min(kWriteBytes, bytes->size() - begin);
    // With TLS, Asio can still read the bytes after Close, so the lambda owns them.
    stream_->WriteAll(asio::buffer(bytes->data() + begin, size),
                      [self = shared_from_this(), bytes, end = begin + size](error_code error, size_t) {
                        if (error) return self->Close();
                        if (self->state_ != State::kClosed) self->OnWritten(end);
                      });
  }

  void OnWritten(size_t end) {
    if (end < unsent_.front().bytes->size()) return WriteFirst(end);
    RemoveLimit();
    const Next next = std::move(unsent_.front().next);
    unsent_.pop_front();
    if (!unsent_.empty()) WriteFirst(0);
    next();
  }

  void Finish() {
    if (state_ == State::kClosed) return;
    ++exchange_;
    on_disconnect_ = nullptr;
    if (KeepsAlive()) return Await();
    // If the client is still sending, closing the connection at once would make the kernel drop the answer.
    state_ = State::kLingering;
    error_code ignored;
    stream_->socket().shutdown(asio::ip::tcp::socket::shutdown_send, ignored);
    Limit(kLingerMs);
    Read();
  }

  const std::unique_ptr<ByteStream> stream_;
  asio::steady_timer timer_;
  // Keeps the order of the exchange's functions. Without it, Asio prefers those that were called on other
  // threads.
  asio::strand<asio::ip::tcp::socket::executor_type> posts_;
  const std::string peer_;
  const bool is_encrypted_;
  const Common* const common_;
  const std::function<void()> on_close_;
  std::string certificates_;
  State state_ = State::kReading;
  std::array<char, kReadBytes> buffer_;
  std::string received_;  // Not parsed yet.
  std::optional<http::request_parser<http::string_body>> parser_;
  std::shared_ptr<BodyBytes> body_bytes_;  // Of the request that is arriving.
  bool is_reading_ = false;
  bool has_begun_ = false;      // A part of the request has arrived.
  bool has_continued_ = false;  // The client has been asked for the body.
  bool keeps_alive_ = true;
  bool is_draining_ = false;
  std::string method_;
  uint64_t exchange_ = 0;  // Counts the answers.
  std::function<void()> on_disconnect_;
  std::list<Part> unsent_;
};

void HttpExchange::Send(HttpAnswer answer, Next next) const {
  answer.headers.insert(headers_.begin(), headers_.end());
  connection_->Send(number_, std::move(answer), std::move(next));
}

void HttpExchange::Begin(HttpAnswer answer) const {
  answer.headers.insert(headers_.begin(), headers_.end());
  connection_->Begin(number_, std::move(answer));
}

void HttpExchange::Write(std::string part, Next next) const {
  connection_->Write(number_, std::move(part), std::move(next));
}

void HttpExchange::End(std::string last_part, Next next) const {
  connection_->End(number_, std::move(last_part), std::move(next));
}

struct HttpServer::State {
  State(HttpHandler handler, const HttpLimits& limits)
      : common({std::move(handler), limits, std::make_shared<std::atomic<size_t>>(0),
                [this] { CloseLargest(); }}) {}

  void Accept() {
    acceptor.async_accept([this](error_code error, asio::ip::tcp::socket socket) {
      if (!acceptor.is_open()) return;
      if (error) {
        accept_timer.expires_after(std::chrono::milliseconds(kAcceptRetryMs));
        return accept_timer.async_wait([this](error_code aborted) {
          if (!aborted) Accept();
        });
      }
      MakeRoom();
      Add(std::make_unique<PlainStream>(std::move(socket)), "", false);
      Accept();
    });
  }

  void MakeRoom() {
    std::shared_ptr<HttpConnection> victim;
    {
      absl::MutexLock lock(&mutex);
      if (connections.size() < common.limits.clients_max) return;
      const auto it =
          absl::c_find_if(connections, [](const auto& entry) { return entry.second->IsReading(); });
      victim = (it == connections.end() ? connections.begin() : it)->second;
    }
    victim->Close();
  }

  void CloseLargest() {
    std::shared_ptr<HttpConnection> largest;
    {
      absl::MutexLock lock(&mutex);
      for (const auto& [number, connection] : connections) {
        if (largest == nullptr || connection->BodyBytesReceived() > largest->BodyBytesReceived())
          largest = connection;
      }
    }
    largest->Close();
  }

  void Add(std::unique_ptr<ByteStream> stream, std::string peer, bool is_encrypted) {
    SetKeepalive(stream->socket().native_handle());
    absl::MutexLock lock(&mutex);
    const uint64_t number = ++last_connection;
    auto connection = std::make_shared<HttpConnection>(std::move(stream), std::move(peer), is_encrypted,
                                                       &common, [this, number] {
                                                         absl::MutexLock lock(&mutex);
                                                         connections.erase(number);
                                                       });
    connections[number] = connection;
    asio::post(context, [connection] { connection->Start(); });
  }

  void ForAll(void (HttpConnection::*action)()) {
    absl::MutexLock lock(&mutex);
    for (const auto& [number, connection] : connections)
      asio::post(context, [connection = connection, action] { ((*connection).*action)(); });
  }

  bool IsIdle() const ABSL_SHARED_LOCKS_REQUIRED(mutex) { return connections.empty(); }

  const HttpConnection::Common common;
  asio::io_context context{1};
  asio::executor_work_guard<asio::io_context::executor_type> work = asio::make_work_guard(context);
  asio::ip::tcp::acceptor acceptor{context};
  asio::steady_timer accept_timer{context};
  absl::Mutex mutex;
  uint64_t last_connection ABSL_GUARDED_BY(mutex) = 0;
  std::map<uint64_t, std::shared_ptr<HttpConnection>> connections
      ABSL_GUARDED_BY(mutex);  // The oldest first.
  std::thread thread;
};

HttpServer::HttpServer(HttpHandler handler, const HttpLimits& limits)
    : state_(std::make_unique<State>(std::move(handler), limits)) {
  state_->thread = std::thread([this] { state_->context.run(); });
}

HttpServer::~HttpServer() {
  Close();
  state_->work.reset();
  state_->thread.join();
}

bool HttpServer::Listen(int fd) {
  error_code error;
  state_->acceptor.assign(asio::ip::tcp::v6(), fd, error);
  if (!error) state_->acceptor.listen(asio::socket_base::max_listen_connections, error);
  if (error) return false;
  asio::post(state_->context, [this] { state_->Accept(); });
  return true;
}

void HttpServer::Serve(int fd, std::string peer, std::shared_ptr<SSL_CTX> context) {
  asio::ip::tcp::socket socket(state_->context);
  error_code error;
  socket.assign(asio::ip::tcp::v6(), fd, error);
  if (error) {
    close(fd);
    return;
  }
  if (context == nullptr)
    return state_->Add(std::make_unique<PlainStream>(std::move(socket)), std::move(peer), false);
  state_->Add(std::make_unique<TlsStream>(std::move(socket), context), std::move(peer), true);
}

void HttpServer::Drain(int64_t timeout_ms) {
  state_->ForAll(&HttpConnection::Drain);
  absl::MutexLock lock(&state_->mutex);
  state_->mutex.AwaitWithTimeout(absl::Condition(state_.get(), &State::IsIdle),
                                 absl::Milliseconds(timeout_ms));
}

void HttpServer::Close() {
  absl::Notification has_stopped;
  asio::post(state_->context, [this, &has_stopped] {
    error_code ignored;
    state_->acceptor.close(ignored);
    state_->accept_timer.cancel();
    has_stopped.Notify();
  });
  has_stopped.WaitForNotification();
  state_->ForAll(&HttpConnection::Close);
  absl::MutexLock lock(&state_->mutex);
  state_->mutex.Await(absl::Condition(state_.get(), &State::IsIdle));
}

absl::StatusOr<std::string> HttpGet(const std::string& host, int port, const std::string& path,
                                    int64_t timeout_ms) {
  asio::ip::tcp::iostream stream;
  stream.expires_after(std::chrono::milliseconds(timeout_ms));
  stream.connect(host, absl::StrCat(port));
  stream << "GET " << path << " HTTP/1.0\r\nHost: localhost\r\n\r\n" << std::flush;
  std::string bytes;
  for (std::array<char, kReadBytes> block; stream && bytes.size() < (8 << 20);) {
    bytes.append(block.data(), stream.read(block.data(), block.size()).gcount());
  }
  if (bytes.empty()) return absl::UnavailableError(stream.error().message());
  http::response_parser<http::string_body> parser;
  parser.eager(true);
  error_code error;
  parser.put(asio::buffer(bytes), error);
  if (!error && !parser.is_done()) parser.put_eof(error);
  if (error) return absl::UnavailableError(error.message());
  if (parser.get().result_int() != 200)
    return absl::UnavailableError(absl::StrCat("HTTP status ", parser.get().result_int()));
  return parser.release().body();
}

struct WorkerThread::State {
  asio::thread_pool pool{1};
};

WorkerThread::WorkerThread() : state_(std::make_unique<State>()) {}

WorkerThread::~WorkerThread() {
  state_->pool.join();
}

void WorkerThread::Post(std::function<void()> work) {
  asio::post(state_->pool, std::move(work));
}

}  // namespace lamppost
