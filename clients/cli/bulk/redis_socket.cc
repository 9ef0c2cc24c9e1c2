#include "clients/cli/bulk/redis_socket.h"

#include <hiredis/hiredis.h>
#include <openssl/err.h>
#include <openssl/ssl.h>

#include <algorithm>
#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/security/certificate.h"

namespace lamppost::cli {
namespace {

// The default paths of a bundled OpenSSL are those of the machine that has built it.
void TrustSystemAuthorities(SSL_CTX* tls) {
  if (std::getenv("SSL_CERT_FILE") == nullptr && std::getenv("SSL_CERT_DIR") == nullptr) {
    for (const char* file :
         {"/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem",
          "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem", "/etc/ssl/cert.pem"}) {
      if (SSL_CTX_load_verify_file(tls, file) == 1) return;
    }
  }
  SSL_CTX_set_default_verify_paths(tls);
}

timeval SocketTimeout(absl::Duration timeout) {
  return absl::ToTimeval(std::max(timeout, absl::Milliseconds(1)));  // 0 would mean no limit.
}

void ClearStreamError() {
  ERR_clear_error();
  errno = 0;
}

// Returns why an operation of OpenSSL has failed since ClearStreamError.
std::string StreamError() {
  if (const char* reason = ERR_reason_error_string(ERR_peek_error()); reason != nullptr) return reason;
  if (errno == 0) return "it closed the connection";
  return errno == EAGAIN ? "timed out" : std::strerror(errno);
}

void AppendRequest(const RedisCommand& command, std::string* bytes) {
  absl::StrAppend(bytes, "*", command.size(), "\r\n");
  for (const std::string& word : command) absl::StrAppend(bytes, "$", word.size(), "\r\n", word, "\r\n");
}

RedisReply CopyOf(const redisReply& reply) {
  RedisReply copy;
  copy.is_error = reply.type == REDIS_REPLY_ERROR;
  copy.is_nil = reply.type == REDIS_REPLY_NIL;
  if (reply.str != nullptr) copy.text.assign(reply.str, reply.len);
  copy.integer = reply.integer;
  for (size_t i = 0; i < reply.elements; ++i) copy.elements.push_back(CopyOf(*reply.element[i]));
  return copy;
}

}  // namespace

bool RedisReply::IsUnknownCommand() const {
  return is_error && absl::StartsWith(text, "ERR unknown command");
}

const RedisReply& RedisReply::Member(absl::string_view name) const {
  for (size_t i = 0; i + 1 < elements.size(); i += 2) {
    if (elements[i].text == name) return elements[i + 1];
  }
  static const RedisReply* const kMissing = new RedisReply();
  return *kMissing;
}

absl::StatusOr<std::shared_ptr<SSL_CTX>> MakeRedisTls(const security::TlsFiles& files) {
  const absl::StatusOr<security::ClientMaterial> material = security::ReadClientFiles(files);
  if (!material.ok()) return material.status();
  std::shared_ptr<SSL_CTX> tls(SSL_CTX_new(TLS_client_method()), SSL_CTX_free);
  SSL_CTX_set_min_proto_version(tls.get(), TLS1_2_VERSION);
  SSL_CTX_set_verify(tls.get(), SSL_VERIFY_PEER, nullptr);
  if (files.authorities.empty()) {
    TrustSystemAuthorities(tls.get());
  } else {
    const auto authorities = security::ParseCertificates(material->authorities);
    for (const auto& each : authorities.value())
      X509_STORE_add_cert(SSL_CTX_get_cert_store(tls.get()), each.get());
  }
  if (files.certificate.empty()) return tls;
  const auto chain = security::ParseCertificates(material->certificate);
  SSL_CTX_use_certificate(tls.get(), chain.value()[0].get());
  for (size_t i = 1; i < chain->size(); ++i) SSL_CTX_add1_chain_cert(tls.get(), (*chain)[i].get());
  SSL_CTX_use_PrivateKey(tls.get(), security::ParseKey(material->key).get());
  return tls;
}

RedisSocket::RedisSocket(redisContext* context, std::string server)
    : context_(context, redisFree),
      parser_(redisReaderCreate(), redisReaderFree),
      stream_(nullptr, BIO_free_all),
      server_(std::move(server)) {
  LAMPPOST_CHECK(context_ != nullptr && parser_ != nullptr, "hiredis is out of memory");
}

absl::StatusOr<RedisSocket> RedisSocket::Adopt(redisContext* context, std::string server,
                                               absl::Duration timeout) {
  RedisSocket socket(context, std::move(server));
  if (context->err != 0 || redisSetTimeout(context, SocketTimeout(timeout)) != REDIS_OK)
    return socket.NoAnswer(context->errstr);
  socket.stream_.reset(BIO_new_socket(context->fd, BIO_NOCLOSE));
  return socket;
}

absl::StatusOr<RedisSocket> RedisSocket::Open(const Address& address, SSL_CTX* tls, absl::Duration timeout) {
  absl::StatusOr<RedisSocket> socket =
      Adopt(redisConnectWithTimeout(address.host.c_str(), address.port, SocketTimeout(timeout)),
            address.HostPort(), timeout);
  if (!socket.ok() || tls == nullptr) return socket;
  if (absl::Status status = socket->StartTls(tls, address.host); !status.ok()) return status;
  return socket;
}

absl::StatusOr<RedisSocket> RedisSocket::OpenPath(const std::string& path, absl::Duration timeout) {
  return Adopt(redisConnectUnixWithTimeout(path.c_str(), SocketTimeout(timeout)), "a Unix socket", timeout);
}

absl::Status RedisSocket::StartTls(SSL_CTX* tls, const std::string& host) {
  stream_.reset(BIO_push(BIO_new_ssl(tls, /*client=*/1), stream_.release()));
  SSL* ssl = nullptr;
  BIO_get_ssl(stream_.get(), &ssl);
  LAMPPOST_CHECK(ssl != nullptr, "OpenSSL is out of memory");
  const bool expects_host =
      X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(ssl), host.c_str()) == 1 ||
      (SSL_set1_host(ssl, host.c_str()) == 1 && SSL_set_tlsext_host_name(ssl, host.c_str()) == 1);
  ClearStreamError();
  if (expects_host && BIO_do_handshake(stream_.get()) == 1) return absl::OkStatus();
  const auto verified = SSL_get_verify_result(ssl);
  if (verified == X509_V_OK)
    return NoAnswer(
        absl::StrCat("the TLS handshake failed: ", StreamError(), " (without TLS, use redis://)"));
  return NoAnswer(absl::StrCat("its certificate is not trusted: ", X509_verify_cert_error_string(verified)));
}

absl::StatusOr<std::vector<RedisReply>> RedisSocket::Exchange(const std::vector<RedisCommand>& commands,
                                                              absl::Duration timeout) {
  if (redisSetTimeout(context_.get(), SocketTimeout(timeout)) != REDIS_OK) return NoAnswer(context_->errstr);
  std::string requests;
  for (const RedisCommand& command : commands) AppendRequest(command, &requests);
  ClearStreamError();
  size_t bytes = 0;
  for (absl::string_view rest = requests; !rest.empty(); rest.remove_prefix(bytes)) {
    if (BIO_write_ex(stream_.get(), rest.data(), rest.size(), &bytes) != 1) return NoAnswer(StreamError());
  }
  std::vector<RedisReply> replies;
  char buffer[16 << 10];
  while (replies.size() < commands.size()) {
    void* reply = nullptr;
    if (redisReaderGetReply(parser_.get(), &reply) != REDIS_OK) return NoAnswer(parser_->errstr);
    if (reply != nullptr) {
      replies.push_back(CopyOf(*static_cast<const redisReply*>(reply)));
      freeReplyObject(reply);
    } else if (BIO_read_ex(stream_.get(), buffer, sizeof(buffer), &bytes) == 1) {
      redisReaderFeed(parser_.get(), buffer, bytes);  // The parser keeps its error.
    } else {
      // Redis explains why it closes a connection, as in protected mode.
      return NoAnswer(!replies.empty() && replies.back().is_error ? replies.back().text : StreamError());
    }
  }
  return replies;
}

absl::Status RedisSocket::NoAnswer(absl::string_view why) const {
  return MakeError(absl::StatusCode::kUnavailable, reasons::kNoAnswer,
                   absl::StrCat("no reply from Redis at ", server_, ": ", why));
}

}  // namespace lamppost::cli
