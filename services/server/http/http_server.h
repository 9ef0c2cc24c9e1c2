// Serves HTTP/1.1 with or without TLS. Boost.Beast reads the requests.
//
// One thread serves all connections, and another runs their handshakes. No client can delay the others:
// requests have limits of size and time, and each answer is sent only as fast as its client reads it. The
// requests of a connection are handled one after the other. A client can send any number of them ahead, and
// can then close its sending side.
//
// A server can also accept "bare JSON": a connection that begins with "{" carries JSON objects without HTTP
// around them. Each object is a POST to "/", and only the body of its answer is sent. A message that is no
// object, ends early or exceeds body_bytes_max is forwarded as far as it has arrived, and ends the
// connection.
#ifndef LAMPPOST_SERVICES_SERVER_HTTP_HTTP_SERVER_H_
#define LAMPPOST_SERVICES_SERVER_HTTP_HTTP_SERVER_H_

#include <openssl/ssl.h>

#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <utility>

#include "services/security/chain.h"

namespace lamppost {

struct HttpRequest {
  std::string method;  // "GET"
  std::string path;    // "/healthz", without the query.
  // By name in lower case. Repeated headers are joined with ", ". Trailers are left out.
  std::map<std::string, std::string> headers;
  std::string body;
  std::shared_ptr<const void> body_bytes;  // While it exists, the body counts in large_bodies_bytes_max.
  std::string peer;                        // As given to HttpServer::Serve.
  security::Chain certificates;            // Of the client.
  bool is_encrypted = false;

  // Returns an empty string if the header is missing.
  const std::string& Header(const std::string& lower_case_name) const;
};

struct HttpAnswer {
  int status = 200;
  std::string content_type;
  std::string body;
  std::multimap<std::string, std::string> headers;  // Further headers.
};

HttpAnswer TextAnswer(int status, std::string text);

class HttpConnection;

// Answers one request: with Send; or with Begin, any number of Writes, and End.
//
// Send, Write and End call `next` exactly once, on the server's thread: after the data has been written to
// the socket, or after the client has disconnected. Thread-safe, except for AddHeader.
class HttpExchange {
 public:
  using Next = std::function<void()>;

  HttpExchange(std::shared_ptr<HttpConnection> connection, uint64_t number)
      : connection_(std::move(connection)), number_(number) {}

  // Adds a header to the answer.
  void AddHeader(std::string name, std::string value) { headers_.emplace(std::move(name), std::move(value)); }
  void Send(HttpAnswer answer, Next next) const;
  void Send(HttpAnswer answer) const {
    Send(std::move(answer), [] {});
  }
  // Begins an answer of unknown length. Ignores answer.body.
  void Begin(HttpAnswer answer) const;
  void Write(std::string part, Next next) const;
  void End(std::string last_part, Next next) const;

 private:
  std::shared_ptr<HttpConnection> connection_;
  uint64_t number_;
  std::multimap<std::string, std::string> headers_;
};

// Called on the server's thread; must not block. Returns a function to call if the client disconnects before
// it has the whole answer, or null.
using HttpHandler = std::function<std::function<void()>(HttpRequest request, const HttpExchange& exchange)>;

struct HttpLimits {
  size_t header_bytes_max = 16 << 10;
  size_t body_bytes_max = 64 << 10;
  // Of all bodies above 4 KiB. Beyond it, the client that has sent the most of its request is disconnected,
  // but unauthenticated clients go first.
  size_t large_bodies_bytes_max = 64 << 20;
  int64_t idle_ms = 60'000;     // Between two requests.
  int64_t request_ms = 20'000;  // For the TLS handshake, and from the first to the last byte of a request.
  int64_t write_ms = 20'000;    // For each 64 KiB of an answer.
  // If a client has stopped sending and waits this long for an answer, the server checks that it is alive.
  int64_t probe_ms = 1000;
  size_t clients_max = 32;         // Of Listen.
  bool accepts_bare_json = false;  // If set, the handler must answer each POST to "/" with Send.
};

// Ties the server to limits that it shares with other protocols. Called on its thread; must not block.
struct HttpHooks {
  // Counts a large part of an answer as unread while the result exists.
  std::function<std::shared_ptr<void>(const std::string& peer, size_t bytes)> hold =
      [](const std::string&, size_t) { return nullptr; };
  // Returns false for an unauthenticated client. Called once for each request with a large body, while that
  // body arrives.
  std::function<bool(const HttpRequest& head)> authenticate = [](const HttpRequest&) { return true; };
  // Reports a connection that is closed for a limit.
  std::function<void(const std::string& peer, const std::string& why)> on_limit = [](const std::string&,
                                                                                     const std::string&) {};
};

// Thread-safe. Has a thread of its own.
class HttpServer {
 public:
  HttpServer(HttpHandler handler, const HttpLimits& limits, HttpHooks hooks = {});
  // Disconnects all clients. No handler runs afterwards.
  ~HttpServer();
  HttpServer(const HttpServer&) = delete;
  HttpServer& operator=(const HttpServer&) = delete;

  // Accepts connections from these bound TCP sockets and owns them. If there are too many, disconnects the
  // oldest client that waits for no answer. Returns false if the system does not allow to listen. Call it at
  // most once.
  bool Listen(const std::vector<int>& fds);

  // Serves an accepted connection and owns it. peer: the client's address, for HttpRequest. With a context,
  // the connection uses TLS. The result closes the connection for a limit; the client gets the reason with
  // the status 429, unless an answer has begun. It is thread-safe, and must not outlive the server.
  std::function<void(const std::string& why)> Serve(int fd, std::string peer,
                                                    std::shared_ptr<SSL_CTX> context);

  // Disconnects idle clients at once, and the others when they have their answers. Returns when all are
  // disconnected, or after timeout_ms.
  void Drain(int64_t timeout_ms);
  // Stops listening and disconnects all clients.
  void Close();

 private:
  struct State;
  const std::unique_ptr<State> state_;
};

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_HTTP_HTTP_SERVER_H_
