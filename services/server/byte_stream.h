// TCP connections of servers that are built on Boost.Asio. Include it only in source files.
#ifndef LAMPPOST_SERVICES_SERVER_BYTE_STREAM_H_
#define LAMPPOST_SERVICES_SERVER_BYTE_STREAM_H_

#include <netinet/tcp.h>
#include <sys/socket.h>

#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/ssl/stream.hpp>
#include <boost/asio/write.hpp>
#include <functional>
#include <optional>
#include <string>
#include <utility>

#include "services/security/certificate.h"

namespace lamppost {

// A connection with or without TLS. Meets Beast's requirements for an AsyncReadStream.
class ByteStream {
 public:
  using executor_type = boost::asio::ip::tcp::socket::executor_type;

  // context: null for plain text.
  ByteStream(boost::asio::ip::tcp::socket socket, SSL_CTX* context) : socket_(std::move(socket)) {
    if (context != nullptr) UseTls(context);
  }

  // Turns a plain stream into an encrypted one. Call it before Handshake.
  void UseTls(SSL_CTX* context) {
    SSL_CTX_up_ref(context);  // Asio's object frees the reference.
    tls_.emplace(socket_, context_.emplace(context));
  }

  // Lets another context run the later operations. Closes the stream if the system refuses. REQUIRES: no
  // operation is pending.
  void MoveTo(boost::asio::io_context* context) {
    boost::asio::ip::tcp::socket moved(*context);
    boost::system::error_code error;
    moved.assign(boost::asio::ip::tcp::v6(), socket_.native_handle(), error);
    if (error) return void(socket_.close(error));
    socket_.release(error);
    socket_ = std::move(moved);
  }

  executor_type get_executor() { return socket_.get_executor(); }
  boost::asio::ip::tcp::socket& socket() { return socket_; }
  bool is_encrypted() const { return tls_.has_value(); }
  std::string Certificates() { return tls_ ? security::CertificatesOf(tls_->native_handle()) : ""; }

  void Handshake(std::function<void(boost::system::error_code)> done) {
    if (!tls_) return done({});
    tls_->async_handshake(boost::asio::ssl::stream_base::server, std::move(done));
  }
  // Offers one protocol (RFC 7301), and does not verify the server. REQUIRES: is_encrypted.
  void HandshakeAsClient(const std::string& protocol, std::function<void(boost::system::error_code)> done) {
    const std::string list = static_cast<char>(protocol.size()) + protocol;
    SSL_set_alpn_protos(tls_->native_handle(), reinterpret_cast<const unsigned char*>(list.data()),
                        static_cast<unsigned>(list.size()));
    tls_->async_handshake(boost::asio::ssl::stream_base::client, std::move(done));
  }
  template <typename Buffers, typename Done>
  void async_read_some(const Buffers& into, Done&& done) {
    if (!tls_) return socket_.async_read_some(into, std::forward<Done>(done));
    tls_->async_read_some(into, std::forward<Done>(done));
  }
  template <typename Done>
  void WriteAll(boost::asio::const_buffer bytes, Done done) {
    if (!tls_) return boost::asio::async_write(socket_, bytes, std::move(done));
    boost::asio::async_write(*tls_, bytes, std::move(done));
  }

 private:
  boost::asio::ip::tcp::socket socket_;
  std::optional<boost::asio::ssl::context> context_;
  std::optional<boost::asio::ssl::stream<boost::asio::ip::tcp::socket&>> tls_;
};

// Lets the kernel notice clients whose machine or network is gone, like gRPC's keepalive. The last option is
// for data that the client does not acknowledge.
inline void SetKeepalive(int fd) {
  const auto set = [fd](int level, int name, int value) {
    setsockopt(fd, level, name, &value, sizeof(value));
  };
  set(SOL_SOCKET, SO_KEEPALIVE, 1);
  set(IPPROTO_TCP, TCP_KEEPIDLE, 10);
  set(IPPROTO_TCP, TCP_KEEPINTVL, 5);
  set(IPPROTO_TCP, TCP_KEEPCNT, 2);
  set(IPPROTO_TCP, TCP_USER_TIMEOUT, 30'000);
}

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_BYTE_STREAM_H_
