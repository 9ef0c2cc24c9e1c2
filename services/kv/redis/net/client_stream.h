// A connection that carries the bytes of one client at a time: the client's own connection, or a tunnel.
//
// Read and Write move the client's bytes, within a tunnel as frames (frames.h). The functions of ByteStream
// know no frames, and serve for the greeting.
//
// Operations and handlers are as for ByteStream. Include it only in source files.
#ifndef LAMPPOST_SERVICES_KV_REDIS_NET_CLIENT_STREAM_H_
#define LAMPPOST_SERVICES_KV_REDIS_NET_CLIENT_STREAM_H_

#include <sys/socket.h>

#include <algorithm>
#include <array>
#include <cstdint>
#include <span>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/string_view.h"
#include "services/common/check.h"
#include "services/kv/redis/protocol/frames.h"
#include "services/security/gate.h"
#include "services/server/net/byte_stream.h"

namespace lamppost::kv::redis {

class ClientStream : public ByteStream {
 public:
  enum class Kind { kDirect, kTunnel };

  // The gate may be null, and must outlive the stream.
  ClientStream(boost::asio::ip::tcp::socket socket, Kind kind, const security::Gate* gate)
      : ByteStream(std::move(socket), nullptr),
        kind_(kind),
        gate_(gate),
        policy_number_(gate == nullptr ? 0 : gate->policy_number()) {}

  bool is_tunnel() const { return kind_ == Kind::kTunnel; }

  // Reads at least one byte. Fails with `eof` after a half-close or an end mark, also if it is repeated.
  template <typename Done>
  void Read(std::span<char> into, Done done) {
    if (decoder_.has_ended()) return Finish(std::move(done), boost::asio::error::eof, 0);
    async_read_some(boost::asio::buffer(into.data(), into.size()),
                    [this, into, done = std::move(done)](ErrorCode error, size_t bytes) mutable {
                      last_read_bytes_ = bytes;
                      if (error || !is_tunnel()) return done(error, bytes);
                      bytes = decoder_.Decode(into.first(bytes));
                      bytes > 0 ? done(error, bytes) : Read(into, std::move(done));
                    });
  }
  // Including the headers of frames.
  size_t last_read_bytes() const { return last_read_bytes_; }
  bool has_read_end_mark() const { return decoder_.has_ended(); }

  // Writes all bytes. The number that `done` gets has no meaning. REQUIRES: there is at least one byte.
  template <typename Done>
  void Write(absl::string_view bytes, Done done) {
    const size_t sent = std::exchange(tried_bytes_, 0);
    const boost::asio::const_buffer body(bytes.data(), bytes.size());
    if (!is_tunnel()) return WriteAll(body + sent, std::move(done));
    header_ = EncodeFrameHeader(bytes.size());
    if (is_encrypted()) return WriteEncryptedFrame(bytes, std::move(done));
    const size_t sent_of_header = std::min(sent, header_.size());
    const std::array<boost::asio::const_buffer, 2> parts = {boost::asio::buffer(header_) + sent_of_header,
                                                            body + (sent - sent_of_header)};
    boost::asio::async_write(socket(), parts, std::move(done));
  }
  // As Write, if a plain socket takes all bytes at once. After false, call Write with the same bytes.
  bool TryWrite(absl::string_view bytes) {
    if (is_encrypted()) return false;
    header_ = EncodeFrameHeader(bytes.size());
    iovec parts[] = {{header_.data(), is_tunnel() ? header_.size() : 0},
                     {const_cast<char*>(bytes.data()), bytes.size()}};
    msghdr message = {};
    message.msg_iov = parts;
    message.msg_iovlen = std::size(parts);
    const ssize_t result = sendmsg(socket().native_handle(), &message, MSG_DONTWAIT | MSG_NOSIGNAL);
    const size_t sent = result > 0 ? static_cast<size_t>(result) : 0;
    if (sent == parts[0].iov_len + bytes.size()) return true;
    tried_bytes_ = sent;
    return false;
  }
  // REQUIRES: is_tunnel.
  template <typename Done>
  void WriteEndMark(Done done) {
    LAMPPOST_CHECK(is_tunnel(), "only a tunnel has frames");
    WriteAll(boost::asio::buffer(kEndMark),
             [this, done = std::move(done)](ErrorCode error, size_t bytes) mutable {
               has_written_end_mark_ = !error;
               done(error, bytes);
             });
  }

  // Whether both end marks have passed, so that no further byte belongs to the present client.
  bool IsReusable() const { return has_written_end_mark_ && has_read_end_mark(); }
  // Prepares for the next client. Returns the bytes that were read beyond the end mark. REQUIRES: IsReusable.
  std::string Reuse() {
    LAMPPOST_CHECK(IsReusable(), "a tunnel carries one client at a time");
    has_written_end_mark_ = false;
    return std::exchange(decoder_, {}).rest();
  }
  // Whether this node's certificate, authorities or users have changed or expired since the stream began.
  bool IsOutdated() const { return gate_ != nullptr && gate_->policy_number() != policy_number_; }

  // Closes the connection at once. The kernel sends no further bytes, and frees the port.
  void Reset() {
    ErrorCode ignored;
    socket().set_option(boost::asio::socket_base::linger(true, 0), ignored);
    socket().close(ignored);
  }

 private:
  using ErrorCode = boost::system::error_code;

  // OpenSSL takes one buffer at a time. A copy of the first record saves a packet for the header.
  template <typename Done>
  void WriteEncryptedFrame(absl::string_view bytes, Done done) {
    const absl::string_view first = bytes.substr(0, SSL3_RT_MAX_PLAIN_LENGTH - header_.size());
    bytes.remove_prefix(first.size());
    record_.resize(header_.size() + first.size());
    std::copy(first.begin(), first.end(), std::copy(header_.begin(), header_.end(), record_.begin()));
    WriteAll(boost::asio::buffer(record_),
             [this, bytes, done = std::move(done)](ErrorCode error, size_t written) mutable {
               record_ = std::vector<char>();
               if (error || bytes.empty()) return done(error, written);
               WriteAll(boost::asio::buffer(bytes.data(), bytes.size()), std::move(done));
             });
  }

  const Kind kind_;
  const security::Gate* const gate_;
  const uint64_t policy_number_;

  FrameDecoder decoder_;
  size_t last_read_bytes_ = 0;

  FrameHeader header_ = {};   // Of the pending write, like the next member.
  std::vector<char> record_;  // Has no memory between writes.
  size_t tried_bytes_ = 0;    // The part of the next write that TryWrite has sent, including its header.
  bool has_written_end_mark_ = false;
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_NET_CLIENT_STREAM_H_
